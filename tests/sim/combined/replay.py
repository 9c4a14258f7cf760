"""Replays stored scripts, and prints one line for each."""

import argparse
import gc
import multiprocessing
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from fnmatch import fnmatchcase

from tests.sim.campaign import GARBAGE_AFTER
from tests.sim.combined import layouts, scenario, script


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("patterns", nargs="*", default=["*"], help="names, such as 'rename-*'")
    parser.add_argument("--layout", action="store_true", help="only scripts with a layout edit")
    parser.add_argument("--list", action="store_true", help="print their names and purposes")
    parser.add_argument("-j", "--jobs", type=int, default=1, help="the number of processes")
    args = parser.parse_args()
    stored = script.stored_names()
    for pattern in args.patterns:
        if not any(fnmatchcase(name, pattern) for name in stored):
            parser.error(f"no script matches {pattern!r}; --list prints the names")
    names = [name for name in stored if any(fnmatchcase(name, each) for each in args.patterns)]
    if args.layout:
        names = [name for name in names if layouts.has_layout_edit(script.load_stored(name))]
    if not names:
        parser.error("none of these scripts has a layout edit")
    if args.list:
        sys.stdout.writelines(f"{name}  {script.load_stored(name).why}\n" for name in names)
        return 0
    return 1 if _replay_all(names, args.jobs) else 0


def _replay_all(names: list[str], jobs: int) -> int:
    """Return the number of failures."""
    gc.set_threshold(GARBAGE_AFTER)
    began_at = time.monotonic()
    failures = 0
    with ProcessPoolExecutor(jobs, mp_context=multiprocessing.get_context("fork")) as pool:
        for name, problems in zip(names, pool.map(_find_problems, names), strict=True):
            failures += bool(problems)
            line = f"FAIL {name}: {problems[0]}" if problems else f"ok   {name}"
            if len(problems) > 1:
                line += f" (and {len(problems) - 1} more)"
            sys.stdout.write(f"{line}\n")
            sys.stdout.flush()
    sys.stdout.write(f"{failures} of {len(names)} failed in {time.monotonic() - began_at:.0f} s\n")
    return failures


def _find_problems(name: str) -> tuple[str, ...]:
    try:
        return scenario.play(script.load_stored(name)).problems
    except Exception as error:  # noqa: BLE001 - one crash must not hide the other results
        return (f"crash: {error!r}",)


if __name__ == "__main__":
    sys.exit(main())
