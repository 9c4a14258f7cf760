"""Check docs/asyncapi.json with the official parser and against a real fleet's messages."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from tests.asyncapi import check
from tests.support import download_cache

ROOT = Path(__file__).parents[2]
PINNED = Path(__file__).parent / "asyncapi"
EXPECTED_CHANNELS = ("reads", "trust", "beacon", "status", "telemetry_system", "telemetry_workload")
WITHIN = 300
"""Seconds; a device sends metrics every minute."""


@pytest.fixture(scope="module")
def parser() -> Path:
    """Install the parser pinned in package-lock.json once, and return its folder."""
    return download_cache.npm(PINNED)


def diagnostics(parser: Path, file: Path) -> list[dict[str, object]]:
    """Return the parser's errors, warnings and hints for a file."""
    command = ["node", "check.js", str(file)]
    result = subprocess.run(command, cwd=parser, check=True, stdout=subprocess.PIPE)
    return json.loads(result.stdout)


def test_parser_reports_no_diagnostics(parser: Path) -> None:
    assert diagnostics(parser, ROOT / "docs/asyncapi.json") == []


def test_parser_detects_an_invalid_schema(parser: Path, tmp_path: Path) -> None:
    """Shows that the test above can fail. Our own tests check the examples."""
    spec = json.loads((ROOT / "docs/asyncapi.json").read_text())
    spec["components"]["schemas"]["NodeStatus"]["type"] = "odd"
    (tmp_path / "changed.json").write_text(json.dumps(spec))
    assert diagnostics(parser, tmp_path / "changed.json")


def test_lab_messages_match_the_specification(lab, desk) -> None:
    """Check every message that a dashboard may read, until each kind has been seen."""
    lab.edgectl("mqtt", "certificate", "reader", "--folder", str(lab.folder))
    spec = json.loads((ROOT / "docs/asyncapi.json").read_text())
    patterns = {
        name: re.compile(re.sub(r"{\w+}", "[^/]+", channel["address"]))
        for name, channel in spec["channels"].items()
    }
    listen = (
        *("mosquitto_sub", "-V", "311", "-h", f"{lab.prefix}.3", "-p", "8883"),
        *("--cafile", f"{lab.folder}/ca.crt", "--cert", f"{lab.folder}/reader.crt"),
        *("--key", f"{lab.folder}/reader.key", "-W", str(WITHIN), "-F", "%t %p"),
        *("-t", f"edge/v1/{lab.name}/#"),
    )
    missing = set(EXPECTED_CHANNELS)
    with subprocess.Popen((*desk.enter, *listen), stdout=subprocess.PIPE) as client:
        for line in client.stdout:
            topic, _, payload = line.rstrip(b"\n").partition(b" ")
            (name,) = (n for n, each in patterns.items() if each.fullmatch(topic.decode()))
            check(name, payload)
            missing.discard(name)
            if not missing:
                break
        client.terminate()
    assert not missing
