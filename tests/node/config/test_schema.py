"""The JSON Schema of the configuration."""

import json
from pathlib import Path

import jsonschema_rs
import pytest
import tomli

from node.config.schema import config_schema

SCHEMA = json.loads(json.dumps(config_schema()))
VALIDATOR = jsonschema_rs.validator_for(SCHEMA)
EXAMPLES = ("tests/node/config/data/complete.toml", "cluster.toml", "tests/node/cli/data/cluster.toml")


@pytest.mark.parametrize("path", EXAMPLES)
def test_examples_are_valid(path: str) -> None:
    errors = VALIDATOR.iter_errors(tomli.loads(Path(path).read_text("utf-8")))
    assert [f"{each.instance_path}: {each.message}" for each in errors] == []


@pytest.mark.parametrize(
    "text",
    ["[dsn]\nlisten = []\n", "[dns]\ndefault_ttl = 0\n", "[[nodes]]\nname = 'a'\n", '[log]\nlevel = "x"\n'],
)
def test_invalid_files(text: str) -> None:
    assert not VALIDATOR.is_valid(tomli.loads(text))


def test_defaults_have_format_of_file() -> None:
    tables = SCHEMA["$defs"]
    assert tables["HealthSettings"]["properties"]["interval"]["default"] == "2s"
    assert tables["DnsTable"]["properties"]["allow_transfer"]["default"] == ["127.0.0.0/8", "::1"]
