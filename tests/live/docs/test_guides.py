"""Run the console blocks of each guide on new machines, and compare their output with the page."""

import os
import re
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from tests.docs.transcripts import FIRST_MACHINE, GuideCommand, read_commands, shows_output
from tests.live.docs.guide_machines import GuideNetwork
from tests.support.documents import GUIDES, ROOT
from tests.support.wait import wait_until

pytestmark = [
    pytest.mark.live,
    pytest.mark.skipif(os.geteuid() != 0, reason="namespaces need root"),
]

REPEAT_S = 60
PAGES = [page for page in GUIDES if "```console\n" in page.read_text()]
SAFETY_PAGES = {
    "api-tokens",
    "backup",
    "customers",
    "dashboard",
    "dynamic-updates",
    "home-router",
    "lets-encrypt",
    "lost-majority",
    "move-signed-zone",
    "octodns",
    "push",
    "replace-dnssec-key",
    "replace-node",
    "secondaries",
    "secondary-zone",
    "sign-zone",
    "single-sign-on",
    "split-horizon",
    "upgrade",
    "users",
}
"""These guides check access, upgrades, the recovery of data, or signatures."""
assert SAFETY_PAGES.issubset(page.stem for page in PAGES), "update SAFETY_PAGES after renaming a guide"


class GuideReader:
    """Types the commands of one guide, and notes where the result differs from the page."""

    def __init__(self, network: GuideNetwork) -> None:
        self._network = network
        self._history = ""
        self._values: dict[str, str] = {}
        self.differences: list[str] = []

    def start_cluster(self, size: int) -> None:
        """Start up to three nodes as the tutorial does."""
        if size:
            self._history = self._network[FIRST_MACHINE].prepare("qdns init --address 192.0.2.1")
        joins = re.findall(r"qdns join \S+ \S+", self._history)
        for number in range(2, size + 1):
            self._network[f"ns{number}"].prepare(joins.pop(0))

    def follow(self, command: GuideCommand) -> None:
        for word, pattern in command.placeholders.items():
            values = re.findall(pattern, self._history, re.MULTILINE)
            assert values, f"no output so far matches {pattern}:\n{self._history}"
            self._values[word] = values[-1]
        attempts: list[str] = []
        may_repeat = command.may_repeat or command.text.startswith(("dig ", "delv "))

        def attempt() -> bool:
            attempts.append(self._run(command))
            return not attempts[-1] or not may_repeat

        with suppress(AssertionError):  # go on, so that one run shows all differences
            wait_until(attempt, "the output is that of the page", REPEAT_S, every_s=0.3)
        if attempts[-1]:
            self.differences.append(attempts[-1])

    def _run(self, command: GuideCommand) -> str:
        """Return the real transcript if it differs from the page, or else an empty text."""
        typed_lines = [self._fill_in(line) for line in command.typed_lines]
        exit_code, output = self._network[command.machine].run(self._fill_in(command.text), typed_lines)
        self._history += output
        is_shown = command.shown_lines is None or shows_output(command.shown_lines, output)
        if is_shown and exit_code in command.exit_codes:
            return ""
        return f"{command.machine}$ {command.text}\n{output}[exit code {exit_code}]"

    def _fill_in(self, text: str) -> str:
        return re.sub(r"(?<![\w.$])\w+(?![\w.])", lambda word: self._values.get(word[0], word[0]), text)


def list_parts() -> list:
    """Return a test case for each part of a guide that starts with new machines."""
    cases = []
    for page in PAGES:
        marks = pytest.mark.safety if page.stem in SAFETY_PAGES else ()
        parts = [
            part for part in re.split(r"(?=<!-- nodes \d -->)", page.read_text()) if list(read_commands(part))
        ]
        for number, part in enumerate(parts, start=1):
            cases.append(pytest.param(page, part, marks=marks, id=f"{page.stem}-{number}"))
    return cases


@pytest.mark.parametrize(("page", "text"), list_parts())
def test_guide(page: Path, text: str, tmp_path_factory: pytest.TempPathFactory) -> None:
    if "/.ci/tofu/" in text and not (ROOT / ".ci" / "tofu").exists():
        pytest.skip("needs OpenTofu, which .ci/run installs")
    size = re.search(r"<!-- nodes (\d) -->", text)
    with ExitStack() as stack:
        reader = GuideReader(GuideNetwork(tmp_path_factory.mktemp("guide"), stack))
        reader.start_cluster(int(size[1]) if size else 1)
        for command in read_commands(text):
            reader.follow(command)
    if reader.differences:
        pytest.fail("\n\n".join([f"{page.name} does not show this:", *reader.differences]), pytrace=False)
