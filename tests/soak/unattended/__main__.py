"""`./dev soak-unattended [EVENTS] [SEED]`: runs the example shop through faults, without repairs.

EVENTS is a number, or a list such as ``cable:db,update,site-power-cut:standby``.
"""

import argparse
import os
import secrets
import signal
import sys
from collections import Counter

from tests.soak.session import SoakError
from tests.soak.unattended import events, runner

EVENTS_THAT_FILL_A_DISK = 25
"""In a shorter run, replacements may erase the tails before a disk is full."""


def main(selection: str, seed: int, devices: int, *, small_disks: bool) -> int:
    """Return 1 if the run fails."""
    is_random = selection.isdigit()
    sequence = selection.split(",")
    if is_random:
        sequence = events.random_sequence(int(selection), seed, devices)
    command = f"./dev soak-unattended {selection} {seed} --devices {devices}"
    command += " --small-disks" * small_disks
    print(command, flush=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        for event in sequence:
            events.parse(event)
        counts = runner.run(sequence, devices, has_small_disks=small_disks)
        if is_random:
            _check_coverage(counts, has_small_disks=small_disks)
    except SoakError as failure:
        print(f"{failure}\nfailed; to repeat this run: {command}")
        return 1
    print(f"{len(sequence)} events passed: {command}")
    return 0


def _check_coverage(counts: Counter[str], *, has_small_disks: bool) -> None:
    if 3 * counts["failovers"] < counts["events"]:
        raise SoakError("less than a third of the events were failovers of the database")
    is_long = counts["events"] >= EVENTS_THAT_FILL_A_DISK
    if has_small_disks and is_long and not counts["removed tails"]:
        raise SoakError("no tail had to be removed, so the run says nothing about small disks")


if __name__ == "__main__":
    default_seed = int(os.environ.get("TUTTI_SEED") or secrets.randbelow(2**31))
    parser = argparse.ArgumentParser(prog="./dev soak-unattended", description=__doc__)
    parser.add_argument("selection", nargs="?", default="40", metavar="EVENTS")
    parser.add_argument("seed", nargs="?", type=int, default=default_seed, metavar="SEED")
    parser.add_argument("--devices", type=int, choices=(2, 3), default=3)
    parser.add_argument(
        "--small-disks", action="store_true", help="leave room for only a few tails"
    )
    sys.exit(main(**vars(parser.parse_intermixed_args())))
