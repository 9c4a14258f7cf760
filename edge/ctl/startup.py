"""Start `edgectl` quickly: tune Python, and query the hub while modules still load."""

import gc
import os
import sys
from collections.abc import Sequence

from edge import debug_log
from edge.install import extras

GC_THRESHOLD = 50_000
"""Objects. At Python's default of 700, collection takes 1/12 of a short command."""
THREAD_SWITCH_INTERVAL = 0.0002
"""Seconds until the importing thread yields to the thread that queries the hub. At
Python's default of 0.005, a deploy reaches the hub 60 ms later."""


def run_command() -> None:
    """Run the command in ``sys.argv`` in this process."""
    gc.set_threshold(GC_THRESHOLD)
    sys.setswitchinterval(THREAD_SWITCH_INTERVAL)
    with extras.MissingPipExtraHandler("edgectl", "cli"):
        _prefetch(sys.argv[1:])
        from edge.ctl import main

        main.main()


def _prefetch(args: Sequence[str]) -> None:
    """Send the first hub request of `deploy` or `get nodes` in the background."""
    has_file = any(not arg.startswith("-") for arg in args[1:])
    is_deploy = args[:1] == ["deploy"] and has_file
    if not is_deploy and args[:2] != ["get", "nodes"]:
        return
    if any(arg.startswith(("--context", "--log-level", "--help", "-h")) for arg in args):
        return
    if (
        debug_log.LOG_LEVEL_ENV_VAR in os.environ
    ):  # the log is not on yet, and would miss this request
        return
    extras.import_msgspec()
    from edge.ctl.fleet import prefetch

    if is_deploy:
        prefetch.prefetch_deploy_requests(None)
    else:
        prefetch.prefetch_device_list(None)
