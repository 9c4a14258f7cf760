"""`edge-node promote`: starts a replicated workload from this device's copy, without a hub."""

import os
import signal
import time
from pathlib import Path

import msgspec

from edge import names
from edge.errors import ConfigError
from edge.remote.bodies import PromoteVolumeRequest
from edge.util import files
from node import status
from node.replication.triggers import PROMOTE_REPLY_FILE, PROMOTE_REQUEST_FILE

REPLY_TIMEOUT = 30.0
POLL_INTERVAL = 0.1


def promote(run: Path, name: str, *, allow_empty: bool, allow_damaged: bool) -> str:
    """Ask the daemon to promote ``DEPLOYMENT/VOLUME``; return its answer, or raise."""
    deployment, _, volume = name.partition("/")
    if not (names.is_name(deployment) and names.is_name(volume)):
        raise ConfigError(f"invalid volume {name!r}: write DEPLOYMENT/VOLUME")
    pid = status.daemon_pid(run)
    request = PromoteVolumeRequest(
        deployment=deployment, volume=volume, allow_empty=allow_empty, allow_damaged=allow_damaged
    )
    files.remove(run / PROMOTE_REPLY_FILE)
    files.write(run / PROMOTE_REQUEST_FILE, msgspec.json.encode(request))
    try:
        os.kill(pid, signal.SIGUSR2)
        deadline = time.monotonic() + REPLY_TIMEOUT
        while (reply := files.read(run / PROMOTE_REPLY_FILE, at_most=4096)) is None:
            if time.monotonic() >= deadline:
                raise ConfigError(f"cannot promote {name}: the daemon does not answer")
            time.sleep(POLL_INTERVAL)
    finally:
        files.remove(run / PROMOTE_REQUEST_FILE)
    is_promoted, text = msgspec.json.decode(reply, type=tuple[bool, str])
    if not is_promoted:
        raise ConfigError(text)
    return text
