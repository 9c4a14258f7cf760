"""``python -m edge.sim SEED [KIND]``: replay a scenario and print its timeline."""

import sys

from edge.sim.scenario import draws
from edge.sim.verdict import verdict
from edge.sim.verdict.verdict import Verdict


def main(arguments: list[str]) -> int:
    """Print the simulation's timeline; return 1 if an invariant was violated."""
    if not arguments or not arguments[0].isdecimal():
        kinds = "|".join(draws.KINDS)
        sys.stderr.write(f"usage: python -m edge.sim SEED [{kinds}]\n")
        return 2
    kind = arguments[1] if len(arguments) > 1 else "general"
    result = replay(int(arguments[0]), kind)
    for line in result.lines:
        sys.stdout.write(f"{verdict.told(line)}\n")
    for problem in result.problems:
        sys.stdout.write(f"BROKEN {problem}\n")
    sys.stdout.write(f"digest {result.digest}\n")
    return 0 if result.is_good else 1


def replay(seed: int, kind: str) -> Verdict:
    """Simulate the scenario that this seed generates."""
    scenario = draws.KINDS[kind](seed)
    if kind == "quiet":
        return verdict.play_quiet(scenario)
    return verdict.play(scenario)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
