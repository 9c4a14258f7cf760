"""Measure the downtime of PostgreSQL in a drain, beside its own stop and start.

A client commits 50 rows a second to whichever device answers. The downtime is its longest gap
between two commits. The stop and start is the same gap during `edgectl restart`.
"""

import argparse
import time
from itertools import pairwise

from tests.bench import fleet as fleets
from tests.bench import measure
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.support import postgres_image
from tests.support.loaded_database import NAMED_VOLUME, LoadedDatabase

BEYOND_AT_MOST = 2.0
ROWS_PER_MEGABYTE = 1800
CASES = {
    "plain": NAMED_VOLUME + 'failover = "none"\n',
    "replicated": NAMED_VOLUME + 'failover = "strict"\nreplicate = { every = "10s" }\n',
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--megabytes", type=int, default=120, help="size of the tables")


def run_benchmark(args: argparse.Namespace) -> Report:
    figures: list[Measurement] = []
    targets = []
    with fleets.fleet("--nodes", "3") as fleet:
        postgres_image.push(fleet.lab)
        fleet.edgectl("node", "approve", *(each.name for each in fleet.layout.nodes))
        for case in CASES:
            restart, drain = _measure_case(fleet, case, args)
            figures += (restart, drain)
            beyond = drain.median - restart.median
            what = f"{case}: downtime beyond stop and start"
            targets.append(Target(what=what, value=beyond, at_most=BEYOND_AT_MOST, unit="s"))
    return Report(bench="data_moves", figures=tuple(figures), targets=tuple(targets))


def _measure_case(fleet: Fleet, case: str, args: argparse.Namespace) -> list[Measurement]:
    measure.progress(f"{case} PostgreSQL with {args.megabytes} MB")
    database = LoadedDatabase(fleet.lab, case, 5432).create(CASES[case])
    series = f"generate_series(1, {args.megabytes * ROWS_PER_MEGABYTE}) AS id"
    database.query(f"CREATE TABLE ballast AS SELECT id, repeat(md5(id::text), 16) FROM {series}")  # noqa: S608
    database.query("CHECKPOINT")
    measure.wait_quiet()
    gaps: dict[str, list[float]] = {"stop and start": [], "drain": []}
    with database.under_load():
        for _ in range(args.rounds):
            gaps["stop and start"].append(_longest_gap(fleet, database, "restart", case))
            node = database.node()
            gaps["drain"].append(_longest_gap(fleet, database, "node", "drain", node, "--wait"))
            fleet.edgectl("node", "uncordon", node)
    if missing := database.missing_rows():
        raise BenchFailed(f"{len(missing)} committed rows are missing")
    fleet.edgectl("delete", case)
    return [
        Measurement(what=f"{case}: {what}", who="tutti", unit="s", values=tuple(values))
        for what, values in gaps.items()
    ]


def _longest_gap(fleet: Fleet, database: LoadedDatabase, *command: str) -> float:
    began_at = time.monotonic()
    database.wait_for_commit()
    fleet.edgectl(*command)
    database.wait_for_commit()
    times = sorted(each for each in tuple(database.committed.values()) if each >= began_at)
    return max(later - earlier for earlier, later in pairwise(times))
