"""Runs Python with the capabilities that edge-node.service gives to the daemon."""

import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
PRELUDE = """
from node.containers.config import run_files
from node.containers.replica import JobAttempt, TriggerMessage
from tests.support.replicas import a_replica
job = a_replica(attempt=JobAttempt(run="web/web@r1", number=1), message=TriggerMessage(
    topic="", payload=b"hello"))
out = root + "/web/r1/web"
"""


def as_daemon(root: Path, program: str) -> str:
    """Run Python as edge-node.service would; return what it prints."""
    unit = (ROOT / "node/systemd/edge-node.service").read_text()
    settings = dict(re.findall(r"^(\w+)=(.*)$", unit, re.MULTILINE))
    kept = settings["CapabilityBoundingSet"].lower().replace("cap_", ",+").replace(" ", "")
    words = ("setpriv", f"--bounding-set=-all{kept}", "--inh-caps=-all", sys.executable)
    return subprocess.run(
        (*words, "-c", f"root = {str(root)!r}{PRELUDE}{program}"),
        cwd=ROOT,
        umask=int(settings["UMask"], 8),
        check=True,
        stdout=subprocess.PIPE,
        text=True,
    ).stdout.strip()
