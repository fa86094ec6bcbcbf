"""A type of check that is added to ``node/health/check.py`` needs no change of the dashboard."""

import subprocess
import sys
from pathlib import Path

from tests.support.source_tree import copy_working_tree, edit

SAVE_AND_SHOW = """
from tests.support.api.fake_cluster import SEED, Api, FakeCluster
from tests.support.api.forms import SERVICE, send

cluster = FakeCluster()
cluster.do(SEED)
api = Api(cluster)
send(api, f"{SERVICE}/settings", kind="smtp", port="", expect="220")
print(api.get(f"/v1{SERVICE}").json()["definition"]["healthcheck"])
print(api.get(f"{SERVICE}/settings").text)
"""


def test_new_type_can_be_saved_and_is_shown(tmp_path: Path) -> None:
    copy_working_tree(tmp_path, "tests")
    module = tmp_path / "node/health/check.py"
    edit(module, r"^CheckKind = Literal\[", r'\g<0>"smtp",')
    edit(module, r"^CHECK_TYPES.* = \{", r'\g<0>"smtp": CheckType("smtp", "Mail server", 25, ("expect",)),')
    done = subprocess.run(
        [sys.executable, "-c", SAVE_AND_SHOW], cwd=tmp_path, check=False, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr
    stored, _, page = done.stdout.partition("\n")
    assert stored == str({"url": "smtp://{}:25", "expect": "220"})
    assert '<option value="smtp" selected>Mail server</option>' in page
    assert page.count('data-when="kind=smtp ') == 2  # the fields for the port and for expect
