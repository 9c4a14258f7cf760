"""A real hub in this process, whose devices send scripted reports and answers."""

import itertools
import time
from collections import deque
from types import SimpleNamespace

import msgspec
import pytest
from msgspec.structs import replace

from edge import __version__, sealing
from edge.documents import schemas
from edge.model import Volume, VolumeStatus
from edge.model.handovers import Handover
from edge.model.replication import DataStatus
from edge.model.switches import LayoutStatus
from edge.tools.ctl import main
from edge.tools.ctl.actions import stops
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.home import contexts, keys
from edge.tools.ctl.remote import call_client
from edge.tools.ctl.waiting import loop, watch
from tests.support import blob_hub, builders, offline_hub

DEVICES = {name: builders.Device(name) for name in ("n1", "n2", "n3")}
DB = "shop/db.1"
DATA = (Volume(source="data", target="/data"),)
LISTED = {"deployment": "shop", "volume": "data"}
COPY = {**LISTED, "is_copy": True, "age": 7200.0}


def db(name="db", **changes):
    return builders.workload(name, **{"volumes": DATA, "failover": "none", **changes})


def data_status(move="", **changes):
    return DataStatus(**{"slots": (DB,), "role": "primary", "move": move, **changes})


class FakeCall:
    """A remote call with a fixed response."""

    def __init__(self, response):
        self.chunks, self.sent = deque([b"", response]), b""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def take(self, _timeout=None):
        return self.chunks.popleft() if self.chunks else None

    def read_all(self, *_):
        return b"".join(self.chunks)

    def send(self, content):
        self.sent += content

    send_eof = wait_for_end = __exit__


class Site:
    """Runs edgectl, and acts for the devices. Replicas start on n1, and n3 is not approved."""

    def __init__(self, hub, capture):
        self.hub, self.capture, self.sequence = hub, capture, itertools.count(1)
        self.steps = deque()
        """Actions to take while a command waits, one for each poll."""
        self.listed, self.calls, self.archive = {}, [], blob_hub.layer(b"rows")
        self.points = {}
        self.backups = {}
        self.features = list(builders.FEATURES)
        self._last_reports = {}

    @property
    def ledger(self):
        return self.hub.writer.state.ledger

    @property
    def revision(self):
        return self.ledger.deployments["shop"]

    def settings(self, name="n1"):
        return self.ledger.nodes[DEVICES[name].id]

    def run(self, line):
        self.capture.readouterr()
        code = main.run(lambda: main.cli.main(line.split(), "edgectl", standalone_mode=False))
        self.out, err = self.capture.readouterr()
        self.err = err.decode()
        print(self.err)
        return code

    def report(self, name, *slots, data=(), is_old=False, term=1, **more):
        features = [] if is_old else self.features
        has_volume = slots and any(each.volumes for each in self.revision.workloads)
        fields = {
            "schemas": schemas.encode_capabilities(schemas.newest_schema(), __version__, features),
            "replicas": tuple(builders.status(s, self.revision.version, term=term) for s in slots),
            "volumes": (VolumeStatus(**LISTED, slot=slots[0]),) if has_volume else (),
            "data": tuple(data),
            **more,
        }
        self._deliver(name, fields)

    def confirm_switches(self):
        """Repeat each device's last report, as ready for the announced layout switches."""
        for name, fields in self._last_reports.items():
            assignment = self.hub.writer.state.assignments.get(DEVICES[name].id)
            if assignment and assignment.upcoming:
                layouts = tuple(
                    LayoutStatus(each.deployment, each.revision, prepared_for=each.revision)
                    for each in assignment.upcoming
                )
                self._deliver(name, {**fields, "layouts": layouts})

    def _deliver(self, name, fields):
        async def deliver():
            offline_hub.report(self.hub.writer, DEVICES[name], next(self.sequence), **fields)
            await self.hub.writer.run_scheduler()

        self._last_reports[name] = fields
        self.hub.run(deliver())

    def deploy(self, *workloads, **changes):
        assert not self.hub.submit(builders.deployment("shop", workloads=workloads, **changes))
        slots = (f"shop/{e.name}{'@n1' if e.every else '.1'}" for e in workloads)
        self.report("n1", *slots)
        assert self.run("node approve n2") == 0
        self.report("n2")
        self.report("n3")

    def script_move(self):
        def source(move, *slots, **more):
            status = data_status(move, target="n2", **more)
            return lambda: self.report("n1", *slots, data=[status])

        ends = {"source": DEVICES["n1"].id, "target": DEVICES["n2"].id}
        receipt = {"handovers": (Handover(slots=(DB,), sync="a", state="accepted", **ends),)}
        self.steps += [
            source("copying", DB),
            source("handed-over", hand_to="n2", term=1),
            lambda: self.report("n2", DB, data=[data_status("starting")], term=2, **receipt),
            lambda: self.report("n2", DB, term=2, **receipt),
            lambda: self.report("n1"),
        ]

    def fail_move(self, request):
        self.report("n1", DB, data=[data_status("failed", problem="disk full", request=request)])

    def open_call(self, _fleet, node, name, body):
        listing = msgspec.json.encode(
            {
                "volumes": self.listed.get(node, []),
                "points": self.points.get(node, []),
                "backups": self.backups.get(node, []),
            }
        )
        call = FakeCall({"volumes": listing, "volume-backup": self.archive}.get(name, b"done\n"))
        self.calls += [] if name == "volumes" else [(node, name, body, call)]
        return call


def skip_order_waits(monkeypatch):
    """Make `stop`, `start` and `scale` return as soon as they have signed their order."""

    def status(fleet, prepared, *_, **__):
        return fleet.hub.status(prepared.deployment.name)[0]

    monkeypatch.setattr(stops, "wait_for_order", status)
    monkeypatch.setattr(watch, "wait_for_receipt", lambda *_: None)


def sign_stops_as_revisions(monkeypatch):
    """Make `stop` act as it does while a device runs release 0.6.0."""
    monkeypatch.setattr(stops, "find_outdated", lambda *_: "n1")


def open_site(tmp_path, monkeypatch, capsysbinary):
    monkeypatch.setenv("EDGE_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "hub").mkdir()
    with blob_hub.blob_hub(tmp_path / "hub", *DEVICES.values()) as hub:
        monkeypatch.setattr(time, "time", hub.clock)
        anchor, url = offline_hub.root_fingerprint(), f"https://127.0.0.1:{hub.port}"
        folder = contexts.create_context("test", contexts.Context(builders.FLEET, anchor, url))
        contexts.use("test")
        with open_fleet() as fleet:
            fleet.record_in_trust_store(builders.signed(hub.writer.state.ledger.trust))
        seeds = sealing.to_text(builders.OPERATOR.seed + builders.seed("open operator"))
        key = keys.generate("operator", "operator", None)
        keys.write(
            folder / "operator.key", replace(key, public=builders.OPERATOR.public, body=seeds)
        )
        made, slept = Site(hub, capsysbinary), []

        def sleep(seconds):
            slept.append(seconds if made.steps else 5 * seconds)
            if made.steps:
                made.steps.popleft()()

        clock = SimpleNamespace(monotonic=lambda: sum(slept), sleep=sleep, time=hub.clock)
        monkeypatch.setattr(loop, "time", clock)
        monkeypatch.setattr(call_client, "open_call", made.open_call)
        assert not hub.submit(builders.node(DEVICES["n1"]))
        made.report("n1")
        yield made


@pytest.fixture
def site(tmp_path, monkeypatch, capsysbinary):
    yield from open_site(tmp_path, monkeypatch, capsysbinary)
