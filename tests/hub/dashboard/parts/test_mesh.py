from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras
from hub.dashboard.parts import mesh
from hub.dashboard.parts.mesh import MeshDiagram
from tests.support import corner_shops


def diagram(site: str) -> MeshDiagram | None:
    """Return a site's mesh diagram."""
    shops = corner_shops.faulty_fleet()
    taken = snapshot.take_snapshot(shops.state, DashboardExtras(), shops.now)
    devices = [each for each in taken.devices.values() if each.site == site]
    return mesh.build_mesh_diagram(devices, taken.rollouts.fleet.statuses)


def test_unreachable_device_is_drawn_at_the_top() -> None:
    """The six others are fully connected, which takes fifteen lines."""
    result = diagram("store-7")
    assert result.description == "6 devices can reach each other. No device can reach till-2."
    assert [each.name for each in result.dots if not each.is_reachable] == ["till-2"]
    assert (result.dots[0].name, result.dots[0].x, result.dots[0].y) == ("till-2", 210, 56)
    assert len(result.lines) == 15


def test_table_ignores_the_stale_report_of_a_dead_device() -> None:
    rows = {each.name: each.cells for each in diagram("store-7").rows}
    assert rows["till-1"] == ("yes", "yes", "yes", "yes", "", "no", "yes")
    assert rows["till-2"] == ("?", "?", "?", "?", "?", "", "?")


def test_arrows_point_to_the_devices_that_took_over() -> None:
    shops = corner_shops.faulty_fleet()
    taken = snapshot.take_snapshot(shops.state, DashboardExtras(events=shops.events), shops.now)
    devices = [each for each in taken.devices.values() if each.site == "store-7"]
    (failure,) = taken.failures
    result = mesh.build_mesh_diagram(devices, taken.rollouts.fleet.statuses, failure)
    assert [each.text for each in result.arrows] == ["payments", "prices"]
    assert all(each.line.startswith("M") for each in result.arrows)


def test_no_diagram_without_reported_links() -> None:
    assert diagram("store-2") is None
    assert diagram("store-45") is None
