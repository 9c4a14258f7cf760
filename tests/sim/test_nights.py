"""A site is switched off for the night and on in the morning, in every order."""

from itertools import permutations

import pytest
from msgspec.structs import replace

from edge.model import Volume
from edge.tools.sim.scenario import generators
from edge.tools.sim.scenario.faults import parse_link_cut
from edge.tools.sim.scenario.manifests import SimManifest
from tests.sim.data_helpers import (
    NODES,
    database,
    diverged,
    missing_rows,
    run_site,
)

NIGHT = 700.0
"""Longer than the default ``max_lag``, and than the grace for a device that has shut down."""
GAPS = (0.0, 0.3, 2.0, 20.0, 180.0)
SHAPES = [("available", 2), ("available", 3), ("strict", 3), ("together", 2), ("together", 3)]
START_TIME = {"available": 30.0, "together": 30.0, "strict": 100.0}
"""Seconds from a boot to the start; voters grant no lease in their first minute."""


def manifest(shape, **settings):
    if shape != "together":
        return database(shape, **settings)
    (db,) = database(**settings).workloads
    files = replace(db, name="files", volumes=(Volume(source="files", target="/files"),))
    app = generators.fake_workload("app", "available", 1, needs=("db",))
    return SimManifest(name="db", workloads=(db, files, app), together=True)


def open_site(shape="available", devices=2, *, has_hub=True, **settings):
    """Return a site whose primary is n1, after its first syncs."""
    faults = () if has_hub else (parse_link_cut("hub@25s", NODES),)
    return run_site(manifest(shape, **settings), *faults, until=30.0, devices=devices)


def writers(site):
    return [each.node for each in site.container_runs if each.is_running and "data" in each.volumes]


def switch_off(site, order, gap):
    """Shut the devices down, ``gap`` seconds apart, and return the seconds that the last took."""
    for name in order:
        site.run_for(gap if name != order[0] else 0).nodes[name].shut_down()
    began_at = site.kernel.now
    while any(each.is_on for each in site.nodes.values()):
        site.run_for(1)
    return site.kernel.now - began_at


def switch_on(site, order, gap):
    for name in order:
        site.run_for(gap if name != order[0] else 0).nodes[name].boot()


def every_order(names):
    return [(off, on) for off in permutations(names) for on in permutations(names)]


def assert_nothing_lost(site):
    assert len(writers(site)) == 1
    assert (missing_rows(site), diverged(site)) == ([], set())
    assert not site.oracle.violations


@pytest.mark.timeout(900)
@pytest.mark.parametrize("has_hub", [True, False])
@pytest.mark.parametrize("gap", GAPS)
@pytest.mark.parametrize(("shape", "devices"), SHAPES)
def test_no_write_is_lost_in_any_order(shape, devices, gap, has_hub):
    """Each order begins with the first primary, and then follows with the one that it left."""
    for off, on in every_order(NODES[:devices]):
        site = open_site(shape, devices, has_hub=has_hub)
        for morning_gap in (180.0, gap):
            print(off, gap, on, morning_gap)
            assert switch_off(site, off, gap) < 30
            switch_on(site.run_for(NIGHT), on, morning_gap)
            assert_nothing_lost(site.run_for(START_TIME[shape] + 30))
