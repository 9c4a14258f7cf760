"""Start `edgectl` quickly: tune Python, and query the hub while modules still load."""

import gc
import os
import sys
from collections.abc import Sequence

from edge.install import extras
from edge.util import debug_log
lazy from edge.tools.ctl import main
lazy from edge.tools.ctl.fleet import prefetch

GC_THRESHOLD = 100_000
"""Allocations between garbage collections. A deploy's imports make 70,000, and no garbage."""
THREAD_SWITCH_INTERVAL = 0.0002
"""Python's thread switch interval in seconds, shortened so that imports do not block I/O.

With the default of 0.005, a deploy reaches the hub 60 ms later.
"""


def run_command() -> None:
    """Run the command in ``sys.argv`` in this process."""
    gc.set_threshold(GC_THRESHOLD)
    sys.setswitchinterval(THREAD_SWITCH_INTERVAL)
    with extras.MissingPipExtraHandler("edgectl", "cli"):
        _prefetch(sys.argv[1:])
        main.main()


def _prefetch(args: Sequence[str]) -> None:
    """Send the first hub requests of `deploy`, `plan` or a listing in the background."""
    has_file = any(not arg.startswith("-") for arg in args[1:])
    is_deploy = args[:1] == ["deploy"] and has_file
    is_plan = args[:1] in (["plan"], ["diff"])
    listing = _listing_command(args)
    if not (is_deploy or is_plan or listing):
        return
    if any(arg.startswith(("--context", "--log-level", "--help", "-h")) for arg in args):
        return
    if debug_log.LOG_LEVEL_ENV_VAR in os.environ:  # logging is not set up yet to record the request
        return
    extras.import_msgspec()
    if is_deploy:
        prefetch.prefetch_deploy_requests(None)
    elif is_plan:
        prefetch.prefetch_plan_requests(None)
    else:
        prefetch.prefetch_listing(listing, None)


def _listing_command(args: Sequence[str]) -> str:
    """Return the name of a command that lists the whole fleet, or else ""."""
    if args[:2] == ["get", "nodes"]:
        return "get nodes"
    if args[:1] == ["status"]:
        return "status"
    is_whole_fleet = all(arg.startswith("-") for arg in args[1:])
    return "ps" if args[:1] == ["ps"] and is_whole_fleet else ""
