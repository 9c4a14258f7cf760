"""Replays a seed or a script of the combined campaign, and prints its timeline."""

import argparse
import gc
import sys
from pathlib import Path

import msgspec

from edge.sim.results import runner
from tests.sim.campaign import GARBAGE_AFTER
from tests.sim.combined import minimiser, scenario, script, seeds


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", help="a seed, or the path of a script")
    parser.add_argument("--replays", type=int, default=0, help="to minimise a failure")
    args = parser.parse_args()
    gc.set_threshold(GARBAGE_AFTER)
    path = Path(args.source)
    try:
        stored = None if args.source.isdecimal() else script.load(path)
    except (OSError, msgspec.DecodeError) as error:
        parser.error(f"cannot read {path}: {error}")
    result = scenario.play(stored) if stored else seeds.play(int(args.source))
    lines = [*map(runner.format_trace_entry, result.lines)]
    lines += [f"BROKEN {each}" for each in result.problems]
    if args.replays and result.problems:
        saved = minimiser.save_failure(path.stem, result.script, result.problems, args.replays)
        lines.append(f"minimised: {saved}")
    sys.stdout.write("\n".join(lines) + "\n")
    return 1 if result.problems else 0


if __name__ == "__main__":
    sys.exit(main())
