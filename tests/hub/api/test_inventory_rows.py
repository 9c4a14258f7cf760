import pytest

from edge.api.inventory import InventoryImage, InventoryRow
from edge.documents import Scope, schemas
from edge.model import HeldProgram, SystemInfo
from hub.api import inventory_rows
from hub.fleet.revisions import HISTORY_LIMIT
from hub.store import state
from hub.store.state import DatabaseSnapshot
from tests.support import builders as a
from tests.support.builders import HUB, NOW, OPERATOR, enrolled, signed
from tests.support.intake import N1, N2, FakeHub
from tests.support.offline_hub import META, stored

SYSTEM = SystemInfo(os="Debian 13", kernel="6.12", podman="5.4.2", needs_reboot=True)
NEWEST = schemas.encode_capabilities(schemas.newest_schema())


@pytest.fixture
def hub() -> FakeHub:
    return FakeHub()


def rows(hub: FakeHub, key: str = OPERATOR.public) -> tuple[InventoryRow, ...]:
    return inventory_rows.paginate_inventory(hub.state.view(NOW), key, "", 10).devices


def deploy(hub: FakeHub, version: int, **changes: object) -> None:
    workload = a.workload(image=a.image(tag=str(version)), **changes)
    hub.add_document(signed(a.deployment("web", version, workloads=(workload,))))


def test_the_hub_keeps_the_system_that_later_reports_omit(hub: FakeHub) -> None:
    hub.report(1, system=SYSTEM)
    hub.report(2)
    first, second = rows(hub)
    assert (first.system, first.kernel, first.podman) == ("Debian 13", "6.12", "5.4.2")
    assert (first.reboot_required, second.reboot_required) == (True, None)


def test_the_system_survives_a_restart_of_the_hub(hub: FakeHub) -> None:
    hub.report(1, system=SYSTEM)
    hub.report(2)
    reports = (hub.state.device_report_row(N1.id),)
    snapshot = DatabaseSnapshot(meta=META, documents=stored(*enrolled(N1, N2)), reports=reports)
    hub.state = state.load_state(HUB.public, snapshot)
    assert rows(hub)[0].kernel == "6.12"
    assert hub.state.reports[N1.id].facts == a.facts()


def test_a_downgraded_device_does_not_keep_its_old_system(hub: FakeHub) -> None:
    hub.report(1, system=SYSTEM)
    hub.report(1, boot=2, instance="i-2")
    assert (rows(hub)[0].kernel, rows(hub)[0].reboot_required) == ("", None)


def test_the_hub_asks_for_the_system_only_if_it_may_have_missed_it(hub: FakeHub) -> None:
    assert not hub.report(1, retain=True, schemas=NEWEST, system=SYSTEM).must_report
    assert not hub.report(2, schemas=NEWEST).must_report
    assert not hub.report(2, retain=True, schemas=NEWEST).must_report
    assert hub.report(9, retain=True, schemas=NEWEST).must_report == "n1"
    assert not hub.report(10, retain=True, schemas=schemas.encode_capabilities(13)).must_report


def test_images_are_those_of_the_reported_revision(hub: FakeHub) -> None:
    deploy(hub, 1, backup=a.backup())
    deploy(hub, 2)
    hub.report(replicas=(a.status("web/web.1", 1), a.status("web/web.2", 2, state="pulling")))
    assert [(e.replica, e.image, e.tag, e.digest) for e in rows(hub)[0].images] == [
        ("web/web.1", a.image().reference, "1", a.image().digest),
        ("web/web.1", a.backup().image.reference, "1", a.image().digest),
    ]


def test_a_held_site_lists_the_image_that_it_is_held_on(hub: FakeHub) -> None:
    deploy(hub, 1, held=(HeldProgram(sites={"home": 1}, image=a.image(tag="held")),))
    hub.report(replicas=(a.status("web/web.1"),))
    assert [each.tag for each in rows(hub)[0].images] == ["held"]


def test_an_image_that_cannot_be_identified_is_listed_as_unknown(hub: FakeHub) -> None:
    for version in range(1, HISTORY_LIMIT + 2):
        deploy(hub, version)
    updating = a.status("web/web.2", 3, state="pulling", old_running=True)
    hub.report(replicas=(a.status("web/web.1", 1), updating))
    assert rows(hub)[0].images == (
        InventoryImage(replica="web/web.1", revision=1),
        InventoryImage(replica="web/web.2", revision=0),
    )


def test_a_scoped_operator_sees_only_the_devices_of_the_scope(hub: FakeHub) -> None:
    here = a.operator("here", scope=Scope(name="here", sites=("home",)))
    away = a.operator("away", scope=Scope(name="away", sites=("rome",)))
    hub.add_document(signed(a.trusted(2, operators=(a.operator(), here, away))))
    assert [each.name for each in rows(hub, here.key)] == ["n1", "n2"]
    assert rows(hub, away.key) == ()


def test_pages_list_each_device_once(hub: FakeHub) -> None:
    view = hub.state.view(NOW)
    first = inventory_rows.paginate_inventory(view, OPERATOR.public, "", 1)
    second = inventory_rows.paginate_inventory(view, OPERATOR.public, first.next, 1)
    assert [each.name for each in (*first.devices, *second.devices)] == ["n1", "n2"]
    assert not second.next
