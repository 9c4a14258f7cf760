from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import SnapshotExtras
from hub.dashboard.parts import mesh
from hub.dashboard.parts.mesh import MeshDiagram
from tests.support import corner_shops


def drawn(site: str) -> MeshDiagram | None:
    """Who hears whom at a site."""
    shops = corner_shops.troubled()
    seen = snapshot.take_snapshot(shops.state, SnapshotExtras(), shops.now)
    here = [each for each in seen.devices.values() if each.site == site]
    return mesh.build_mesh(here, seen.rollouts.fleet.statuses)


def test_a_device_that_nobody_hears_is_on_top() -> None:
    """Six others hear each other: fifteen lines."""
    found = drawn("store-7")
    assert found.description == "6 devices can reach each other. No device can reach till-2."
    assert [each.name for each in found.dots if not each.is_reachable] == ["till-2"]
    assert (found.dots[0].name, found.dots[0].x, found.dots[0].y) == ("till-2", 210, 56)
    assert len(found.lines) == 15


def test_the_table_says_the_same() -> None:
    """What the lost device said last is not what is."""
    rows = {each.name: each.cells for each in drawn("store-7").rows}
    assert rows["till-1"] == ("yes", "yes", "yes", "yes", "", "no", "yes")
    assert rows["till-2"] == ("?", "?", "?", "?", "?", "", "?")


def test_an_arrow_leads_to_who_took_the_work() -> None:
    """Outside the ring of names, from the lost device on."""
    shops = corner_shops.troubled()
    seen = snapshot.take_snapshot(shops.state, SnapshotExtras(events=shops.events), shops.now)
    here = [each for each in seen.devices.values() if each.site == "store-7"]
    (loss,) = seen.failures
    found = mesh.build_mesh(here, seen.rollouts.fleet.statuses, loss)
    assert [each.text for each in found.arrows] == ["queue.7", "prices.7"]
    assert all(each.line.startswith("M") for each in found.arrows)


def test_nothing_is_drawn_that_nobody_tells() -> None:
    """A silent site, and one that is too large for a picture."""
    assert drawn("store-2") is None
    assert drawn("store-45") is None
