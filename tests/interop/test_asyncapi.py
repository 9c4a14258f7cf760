"""docs/asyncapi.json: AsyncAPI's own parser takes it, and a real fleet speaks so."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.asyncapi import check
from tests.support import fetched

ROOT = Path(__file__).parents[2]
PINNED = Path(__file__).parent / "asyncapi"
SAID = ("reads", "trust", "beacon", "status", "telemetry_system", "telemetry_workload")
WITHIN = 300
"""Seconds; a device speaks each minute."""


@pytest.fixture(scope="module")
def parser() -> Path:
    """The folder of the parser that package-lock.json names, installed once."""
    return fetched.npm(PINNED)


def found(parser: Path, file: Path) -> list[dict[str, object]]:
    """Errors, warnings and hints."""
    ask = ["node", "check.js", str(file)]
    said = subprocess.run(ask, cwd=parser, check=True, stdout=subprocess.PIPE)
    return json.loads(said.stdout)


def test_the_parser_finds_nothing(parser: Path) -> None:
    """Not even a hint."""
    assert found(parser, ROOT / "docs/asyncapi.json") == []


def test_the_parser_looks_into_schemas(parser: Path, tmp_path: Path) -> None:
    """Or the test above says little. Examples are left to our own tests."""
    whole = json.loads((ROOT / "docs/asyncapi.json").read_text())
    whole["components"]["schemas"]["NodeStatus"]["type"] = "odd"
    (tmp_path / "changed.json").write_text(json.dumps(whole))
    assert found(parser, tmp_path / "changed.json")


def test_what_a_lab_says_is_as_described(lab, desk) -> None:
    """Every message that a dashboard may read, until each kind was there."""
    lab.edgectl("mqtt", "certificate", "reader", "--folder", str(lab.folder))
    whole = json.loads((ROOT / "docs/asyncapi.json").read_text())
    places = {
        name: re.compile(re.sub(r"{\w+}", "[^/]+", channel["address"]))
        for name, channel in whole["channels"].items()
    }
    listen = (
        *("mosquitto_sub", "-V", "311", "-h", f"{lab.prefix}.3", "-p", "8883"),
        *("--cafile", f"{lab.folder}/ca.crt", "--cert", f"{lab.folder}/reader.crt"),
        *("--key", f"{lab.folder}/reader.key", "-W", str(WITHIN), "-F", "%t %p"),
        *("-t", f"edge/v1/{lab.name}/#"),
    )
    missing = set(SAID)
    with subprocess.Popen((*desk.local_access, *listen), stdout=subprocess.PIPE) as client:
        for line in client.stdout:
            topic, _, said = line.rstrip(b"\n").partition(b" ")
            (name,) = (n for n, each in places.items() if each.fullmatch(topic.decode()))
            check(name, said)
            missing.discard(name)
            if not missing:
                break
        client.terminate()
    assert not missing
