"""``python -m tests.sim.combined SEED``: replay a combined scenario and print its timeline."""

import sys

from edge.sim.results import runner
from tests.sim.combined import scenario


def main() -> int:
    result = scenario.play(int(sys.argv[1]))
    lines = [*map(runner.format_trace_entry, result.lines)]
    lines += [f"BROKEN {each}" for each in result.problems]
    sys.stdout.write("\n".join(lines) + "\n")
    return 1 if result.problems else 0


if __name__ == "__main__":
    sys.exit(main())
