"""The hub's side of offline bundles, with its real database, API and publisher."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import msgspec
import pytest

from edge import documents, envelope, topics
from edge.api.bundles import ImportedReport, ReportFile, SiteExport
from edge.bundles import reports
from edge.documents import Assignment, Control, Document, Scope, Session, SiteNetwork, schemas
from edge.model import Failure
from edge.mqtt.events import MqttMessage
from edge.names import FleetName, NodeName
from edge.rollout.shapes import Limit, Rollout, Wave
from edge.trust import Ledger, judge
from edge.util.units import HOUR
from hub.api import rows
from hub.api.hub_routes import ApiInfo
from hub.api.routes import Api
from hub.broker.publisher import Publisher
from node.desired.verification import DocumentVerifier
from tests.support import builders, offline_hub
from tests.support.asgi import AsgiResponse, send_request
from tests.support.builders import FLEET, Device, signed
from tests.support.offline_hub import Clock, FakePublisher
from tests.support.rollout_hub import DEVICES, N1, N2, N3, version

CURRENT = schemas.encode_capabilities(schemas.newest_schema(), features=["packs"])


class Fleet:
    """A hub, and three devices of the site ``home`` that ran revision 1 and went offline."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.clock, self.broker = folder, Clock(), FakePublisher()
        self.stack, self.seq = AsyncExitStack(), 0

    async def start(self) -> None:
        await self.stack.aclose()
        opened = offline_hub.open_writer(self.folder, self.clock)
        self.writer = await self.stack.enter_async_context(opened)
        self.api = Api(self.writer, ApiInfo(url="", broker="", version="0"))
        self.publisher = Publisher(self.writer, self.broker)
        self.publisher.republish_all()

    async def settle(self, after: float = 1.0) -> None:
        self.clock.now += after
        await self.writer.run_scheduler()
        await self.publisher.publish_queued_topics()

    async def submit(self, *drafts: Document) -> None:
        answer = await offline_hub.post(self.writer, *map(signed, drafts))
        assert answer.status == 200, answer

    def signed_report(self, device: Device, revision: int, **changes: Any) -> bytes:
        self.seq += 1
        proved = changes.pop("proved", False)
        replicas = (builders.status(slot(device), revision, proved=proved),) if revision else ()
        fields = {"schemas": CURRENT, "replicas": replicas, **changes}
        return signed(builders.report(device, self.seq, **fields))

    def connect(self, device: Device, revision: int, **changes: Any) -> None:
        self.clock.now += 1
        self.publish(device, "report", self.signed_report(device, revision, **changes))

    def disconnect(self) -> None:
        for device in DEVICES:
            self.publish(device, "status", b'{"state":"offline"}')

    def publish(self, device: Device, leaf: str, payload: bytes, *, retain: bool = False) -> None:
        topic = f"edge/v1/{FLEET}/nodes/{device.name}/{leaf}"
        self.writer.handle_message(MqttMessage(topic=topic, payload=payload, retain=retain))

    async def post(self, path: str, body: bytes = b"", key: Any = None) -> AsgiResponse:
        challenge = (await send_request(self.api.app, "GET", "/v1/challenge")).json
        login = documents.sign(Session(fleet=FLEET, **challenge), key or builders.OPERATOR)
        token = (await send_request(self.api.app, "POST", "/v1/sessions", login)).json["token"]
        return await send_request(self.api.app, "POST", path, body, authorization=f"Bearer {token}")

    async def export(self) -> SiteExport:
        response = await self.post("/v1/sites/home/bundle")
        assert response.status == 200, response.body
        await self.settle()
        return msgspec.json.decode(response.body, type=SiteExport)

    async def import_report(self, report: bytes, hub: str = "") -> ImportedReport:
        box = reports.seal_report(report, [hub or self.writer.state.hub])
        response = await self.post("/v1/reports", msgspec.json.encode(ReportFile(box=box)))
        return msgspec.json.decode(response.body, type=ImportedReport)

    def published(self, device: Device) -> Assignment | None:
        retained = self.broker.held(topics.desired(FleetName(FLEET), NodeName(device.name)))
        return next((each for each in retained if isinstance(each, Assignment)), None)

    def published_revisions(self) -> list[list[int] | None]:
        return [each and revisions(each) for each in map(self.published, DEVICES)]

    @property
    def phase(self) -> str:
        return self.writer.state.rollout_states["web"].step.memory.phase


def slot(device: Device) -> str:
    return f"web/web@{device.name}"


def revisions(assignment: Assignment | None) -> list[int]:
    assert assignment is not None
    return [each.version for each in assignment.replicas]


def apply(export: SiteExport, device: Device, verifier: DocumentVerifier | None = None) -> Ledger:
    """Return a device's documents after it verified its part of a bundle without a refusal."""
    verifier = verifier or new_device(export, device)
    (entry,) = (each for each in export.devices if each.device == device.id)
    for batch in entry.batches:
        payload = envelope.bundle(export.documents[each] for each in batch)
        assert verifier.receive(payload, builders.NOW).refused == ()
    return verifier.ledger


def new_device(export: SiteExport, device: Device) -> DocumentVerifier:
    ledger = Ledger(fleet=FLEET, anchor=offline_hub.root_fingerprint(), me=device.id)
    for data in (export.documents[0], signed(builders.voucher()), signed(builders.member(device))):
        ledger.record(judge(data, ledger, builders.NOW))
    return DocumentVerifier(ledger=ledger)


@pytest.fixture
async def fleet(tmp_path: Path) -> AsyncIterator[Fleet]:
    offline_hub.init_hub(tmp_path)
    made = Fleet(tmp_path)
    async with made.stack:
        await made.start()
        await offline_hub.adopt_and_enrol(made.writer, *DEVICES)
        await made.submit(version(1))
        for device in DEVICES:
            made.connect(device, 1)
        await made.settle()
        made.disconnect()
        yield made


@pytest.fixture
async def exported(fleet: Fleet) -> SiteExport:
    """A bundle with revision 2, whose first wave is n1."""
    await fleet.submit(version(2, fallback=1))
    return await fleet.export()


async def test_a_bundle_opens_all_waves_and_nothing_is_published(
    fleet: Fleet, exported: SiteExport
) -> None:
    for device in DEVICES:
        ledger = apply(exported, device)
        assert ledger.assignment.ahead
        assert revisions(ledger.assignment) == [2]
        assert ledger.plan is not None
    assert [(e.revision, e.is_rollback_target) for e in exported.workloads] == [(2, False)]
    assert exported.warnings == ()
    assert fleet.published_revisions() == [None, None, None]


@pytest.mark.parametrize("restarts", [False, True])
async def test_a_site_that_never_got_its_bundle_keeps_its_waves(
    fleet: Fleet, exported: SiteExport, restarts: bool
) -> None:
    if restarts:
        await fleet.start()
    await fleet.settle(after=48 * HOUR)
    assert fleet.phase == "rolling"  # no deadline ran
    for device in DEVICES:
        fleet.publish(device, "status", b'{"state":"online"}')
    await fleet.settle()
    assert fleet.published_revisions() == [None, None, None]
    for device in DEVICES:
        fleet.connect(device, 1)
    await fleet.settle()
    assert fleet.published_revisions() == [[2], [1], [1]]
    assert not fleet.published(N2).ahead
    assert fleet.published(N2).seq > apply(exported, N2).assignment.seq


@pytest.mark.parametrize("restarts", [False, True])
async def test_a_site_that_applied_its_bundle_is_not_taken_back(
    fleet: Fleet, exported: SiteExport, restarts: bool
) -> None:
    if restarts:
        await fleet.start()
    fleet.connect(N3, 2, proved=True)
    await fleet.settle()
    assert fleet.published_revisions() == [None, None, [2]]
    fleet.connect(N1, 2, proved=True)
    fleet.connect(N2, 2, proved=True)
    await fleet.settle()
    assert (fleet.published_revisions(), fleet.phase) == ([[2], [2], [2]], "done")
    assert fleet.published(N1).seq > apply(exported, N1).assignment.seq


@pytest.mark.usefixtures("exported")
async def test_the_first_report_after_an_export_runs_the_scheduler(fleet: Fleet) -> None:
    await fleet.submit(version(3))
    fleet.writer.queue.decision_due.clear()
    fleet.connect(N1, 1)
    assert fleet.writer.queue.decision_due.is_set()


@pytest.mark.usefixtures("exported")
async def test_imported_reports_finish_the_rollout_and_the_devices_stay_offline(
    fleet: Fleet,
) -> None:
    before = {n: e.last_seen for n, e in fleet.writer.state.view(fleet.clock()).statuses.items()}
    retained = fleet.writer.state.cache.get(f"report/{N1.id}").envelope
    for device in DEVICES:
        report = fleet.signed_report(device, 2, proved=True, boot=2, instance="i-2")
        assert (await fleet.import_report(report)).result == "accepted"
    assert (await fleet.import_report(report)).result == "known"
    assert (await fleet.import_report(retained)).result == "outdated"
    assert fleet.phase == "done"
    await fleet.start()
    fleet.disconnect()
    fleet.publish(N1, "report", retained, retain=True)
    await fleet.settle()
    view = fleet.writer.state.view(fleet.clock())
    assert {name: each.last_seen for name, each in view.statuses.items()} == before
    assert {each.state for each in view.statuses.values()} == {"offline"}
    assert [each.revision for each in rows.replica_rows(view)] == [2, 2, 2]
    assert (view.alarms, fleet.published_revisions()) == ({}, [None, None, None])


@pytest.mark.usefixtures("exported")
async def test_an_imported_failure_rolls_back_and_the_next_bundle_carries_that(
    fleet: Fleet,
) -> None:
    failure = Failure(slot=slot(N1), deployment="web", version=2, reason="it exits")
    await fleet.import_report(fleet.signed_report(N1, 1, failures=(failure,)))
    assert fleet.phase == "failed"
    second = await fleet.export()
    assert revisions(apply(second, N2).assignment) == [1]
    assert [each.revision for each in second.workloads] == [1]
    kinds = {type(builders.decode_unverified(each)[0]) for each in second.documents}
    assert documents.Report in kinds  # the proof, in case n2 has updated meanwhile


async def test_an_export_uses_none_of_the_budget_of_online_devices(fleet: Fleet) -> None:
    rollout = Rollout(
        strategy="rolling", waves=(Wave(share=10_000),), max_unavailable=Limit(count=1)
    )
    await fleet.submit(version(2, fallback=1, rollout=rollout))
    await fleet.export()
    fleet.connect(N2, 1)
    await fleet.settle()
    assert fleet.published_revisions() == [None, [2], None]


async def test_a_paused_rollout_is_not_advanced(fleet: Fleet) -> None:
    pause = Control(
        fleet=FLEET, name="web", version=1, target=2, action="pause", issued_at=builders.NOW
    )
    await fleet.submit(version(2, fallback=1), pause)
    export = await fleet.export()
    assert revisions(apply(export, N1).assignment) == [1]
    assert len(export.warnings) == 1


async def test_a_first_deployment_is_placed_with_its_secret_and_stays_there(fleet: Fleet) -> None:
    workload = builders.workload("db", secrets={"password": "/run/secrets/password"})
    boxes = (builders.secret("db/password", each) for each in DEVICES)
    await fleet.submit(builders.deployment("db", workloads=(workload,)), *boxes)
    assert fleet.writer.state.placement.unplaced
    export = await fleet.export()
    ledgers = {each: apply(export, each) for each in DEVICES}
    (owner,) = (d for d, e in ledgers.items() if len(e.assignment.replicas) == 2)
    assert "db/password" in ledgers[owner].secrets
    assert [each.deployment for each in export.workloads] == ["db"]
    await fleet.start()
    for device in DEVICES:
        fleet.connect(device, 1)
    await fleet.settle()
    assert fleet.published(owner).replicas == ledgers[owner].assignment.replicas


async def test_a_replica_that_fits_nowhere_is_named(fleet: Fleet) -> None:
    await fleet.submit(
        builders.deployment(
            "db", workloads=(builders.workload(secrets={"key": "/run/secrets/key"}),)
        )
    )
    (warning,) = (await fleet.export()).warnings
    assert "db/web" in warning


async def test_a_removal_reaches_a_device_that_missed_a_bundle_in_between(fleet: Fleet) -> None:
    await fleet.submit(builders.deployment("db", workloads=(builders.workload("db", every="*"),)))
    first = await fleet.export()
    device = new_device(first, N1)
    assert "db" in apply(first, N1, device).deployments
    await fleet.submit(builders.tombstone("db"))
    await fleet.export()
    ledger = apply(await fleet.export(), N1, device)
    assert "db" not in ledger.deployments
    old = envelope.bundle(first.documents[each] for each in first.devices[0].batches[-1])
    newest = ledger.assignment
    device.receive(old, builders.NOW)
    assert ledger.assignment == newest


async def test_an_old_device_is_named_and_keeps_its_normal_assignment(fleet: Fleet) -> None:
    fleet.connect(N1, 1, schemas=schemas.encode_capabilities(10, "0.2.0"))
    fleet.disconnect()
    await fleet.submit(version(2, fallback=1))
    export = await fleet.export()
    assert [each.name for each in export.devices] == ["n2", "n3"]
    assert ["n1" in export.warnings[0], "n2, n3" in export.warnings[-1]] == [True, True]
    assert fleet.published_revisions() == [[1], None, None]


async def test_a_connected_device_is_asked_to_report(fleet: Fleet) -> None:
    fleet.connect(N1, 1)
    export = await fleet.export()
    assert "n1" in export.warnings[0]
    wanted = topics.wanted(FleetName(FLEET), NodeName("n1"))
    assert fleet.broker.retained[wanted]
    fleet.connect(N1, 1)
    await fleet.settle()
    assert (fleet.published_revisions()[0], fleet.broker.retained[wanted]) == ([1], b"")


@pytest.mark.parametrize(
    ("sites", "owns_all", "status"), [("home", True, 200), ("home", False, 403), ("x", True, 403)]
)
async def test_a_scoped_operator_must_own_the_site_and_all_that_it_runs(
    fleet: Fleet, sites: str, owns_all: bool, status: int
) -> None:
    key = builders.signing_key("scoped")
    scoped = builders.operator(name="kim", key=key.public, scope=Scope(name="s", sites=(sites,)))
    operators = (*builders.trusted().operators, scoped)
    await fleet.submit(offline_hub.trust_for(fleet.writer.identity, 2, operators=operators))
    if owns_all:
        await fleet.submit(builders.tombstone("web"))
    assert (await fleet.post("/v1/sites/home/bundle", key=key)).status == status
    assert fleet.writer.state.assignments[N1.id].ahead == (status == 200)


async def test_bad_requests_change_nothing(fleet: Fleet) -> None:
    before = dict(fleet.writer.state.ledger.heads)
    forged = documents.sign(builders.report(N1, 99), N2.sign)
    for data in (forged, signed(version(2)), b"junk", signed(builders.report(Device("x")))):
        assert (await fleet.import_report(data)).result == "refused"
    foreign = await fleet.import_report(fleet.signed_report(N1, 2), builders.HUB.public)
    assert foreign.result == "refused"
    assert (await fleet.post("/v1/reports", b"[")).status == 400
    assert (await fleet.post("/v1/sites/nowhere/bundle")).status == 404
    for path in ("/v1/reports", "/v1/sites/home/bundle"):
        assert (await send_request(fleet.api.app, "POST", path)).status == 401
    assert fleet.writer.state.ledger.heads == before


@pytest.mark.parametrize("is_back", [True, False])
async def test_replica_returns_to_a_canary_that_lost_it_by_failover(fleet: Fleet, is_back: bool):
    """Only if the canary has reported since; otherwise the replica is tested where it is."""
    web, state = (builders.workload("app", failover="available"),), fleet.writer.state
    for device in DEVICES:
        fleet.connect(device, 0)
    await fleet.submit(version(2, workloads=web))
    await fleet.settle()
    canary, other, _ = sorted(DEVICES, key=lambda e: not state.assignments[e.id].replicas)
    fleet.connect(canary, 0, replicas=(builders.status("web/app.1", 2),))
    await fleet.settle(60)
    fleet.disconnect()
    limits = Rollout(strategy="canary", waves=(Wave(nodes=(canary.name,)), Wave(share=10_000)))
    await fleet.submit(version(3, fallback=2, workloads=web, rollout=limits))
    await fleet.export()
    taken_over = builders.status("web/app.1", 2, term=2)
    await fleet.import_report(fleet.signed_report(other, 0, replicas=(taken_over,)))
    if is_back:
        await fleet.import_report(fleet.signed_report(canary, 0))
    await fleet.settle()
    await fleet.settle(HOUR)
    export = await fleet.export()
    assigned = [revisions(state.assignments[each.id]) for each in (canary, other)]
    assert assigned == ([[3], []] if is_back else [[], [3]])
    assert not export.warnings


async def test_failed_revision_is_not_also_listed_as_healthy(fleet: Fleet):
    failure = Failure(slot=slot(N1), deployment="web", version=1, reason="crashed")
    result = await fleet.import_report(fleet.signed_report(N1, 1, failures=(failure,)))
    assert ["crashed" in each for each in result.summary] == [True]


async def test_a_floating_address_goes_only_to_devices_that_can_read_it(fleet: Fleet) -> None:
    def is_published(device: Device) -> bool:
        retained = fleet.broker.held(topics.plan(FleetName(FLEET), NodeName(device.name)))
        return any(isinstance(each, SiteNetwork) for each in retained)

    fleet.connect(N1, 1)
    fleet.connect(N2, 1, schemas=schemas.encode_capabilities(11, features=["packs"]))
    await fleet.submit(builders.site_network())
    await fleet.settle()
    assert (is_published(N1), is_published(N2)) == (True, False)

    fleet.disconnect()
    export = await fleet.export()
    assert apply(export, N1).newest(SiteNetwork)

    fleet.connect(N2, 1)
    await fleet.settle()
    assert is_published(N2)
