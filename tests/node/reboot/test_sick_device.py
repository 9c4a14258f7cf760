"""`edgectl node reboot` of a sick device: the real client, call handler and coordinator."""

import asyncio
import shutil
from contextlib import nullcontext
from types import SimpleNamespace

import msgspec
import pytest

from edge.errors import ConfigError, StoreError
from edge.model import Busy, Run, sickness
from edge.model.sickness import Cause
from edge.placement.disk_space import NO_RESERVE_PROBLEM
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import call_client
from edge.tools.ctl.remote.reboot import request_reboot
from edge.tools.ctl.waiting.reboot import Reboot
from netmesh.view import MeshView
from node.device import checksum
from node.device.problems import DeviceProblems
from node.failover.downtime import DowntimeNotice, DowntimeTracker
from node.failover.models import FailoverInput
from node.settings import Settings
from node.upgrade import reboot_call
from node.upgrade.exchange import Exchange
from node.upgrade.messages import Record
from tests.support import builders
from tests.support.virtual_time import VirtualLoop

SLOT = "pos/till.1"
START_SECONDS = 20
"""How long the replica takes to become healthy after a boot."""
CALL_SECONDS = 10
MAX_CALLS = 30


class Device:
    """A device with one replica that Podman never stops, and a hub that may drop replies."""

    def __init__(self, folder, patch, loop):
        self.loop = loop
        self.settings = Settings(state=folder / "state", run=folder / "run")
        self.exchange = Exchange(self.settings)
        self.exchange.write_record(Record())
        self.workload = builders.workload(stop_after=3600.0)
        self.is_busy = None
        """The result of the busy probe; None if it never returns."""
        self.is_updater_busy = False
        self.is_read_only = False
        self.can_start_updater = True
        self.can_reset = True
        self.lasting_cause = ""
        self.dropped_states = set()
        self.reboots = 0
        self.calls = 0
        self.events = []
        self.settings.run.mkdir()
        self._start_daemon(healthy_at=0.0)
        write = checksum.write

        def write_unless_read_only(*args):
            if self.is_read_only:
                raise StoreError("Read-only file system")
            write(*args)

        patch.setattr(checksum, "write", write_unless_read_only)
        patch.setattr(call_client, "open_call", self._open_call)

    def fall_sick(self, cause):
        problem = sickness.describe(cause, "n1")
        self.problems.report(problem.kind, problem.summary, problem.advice)
        self.is_read_only = cause in sickness.DISK_CAUSES

    def reboot(self):
        """Return the command's result, or None if it still waits after `MAX_CALLS` calls."""
        operation = Reboot(node="n1", unhealthy_before=())
        for report in request_reboot(None, "n1", now=False):
            if report and (state := operation.progress(report, 0.0).state) != "running":
                return state
            if self.calls >= MAX_CALLS:
                break
        return None

    def run_for(self, seconds):
        self.loop.run_until_complete(asyncio.sleep(seconds))

    def _open_call(self, _fleet, _node, _name, request):
        assert self.calls <= MAX_CALLS
        self.calls += 1
        lines = self.loop.run_until_complete(self._serve(request))
        delivered = (e for e in lines if msgspec.json.decode(e)["state"] not in self.dropped_states)
        stream = nullcontext()
        stream.take = lambda _: next(delivered, None)
        return stream

    async def _serve(self, request):
        lines = []

        async def send(line):
            lines.append(line)

        context = SimpleNamespace(require_report=lambda: None)
        call = SimpleNamespace(decode_body=lambda _: request, operators="ada", context=context)
        stream = SimpleNamespace(send=send)
        prober = SimpleNamespace(probe=self._probe)
        serving = asyncio.create_task(
            reboot_call.serve(call, stream, self.failover, prober, lambda: self.is_updater_busy)
        )
        await asyncio.wait([serving], timeout=CALL_SECONDS)
        serving.cancel()
        await asyncio.wait([serving])
        if not serving.cancelled() and isinstance(serving.exception(), ConfigError):
            raise CommandExit(ExitCode.FAILURE, str(serving.exception()))
        is_reset = self.can_reset and self.exchange.reset_file.exists()
        if is_reset or (self.can_start_updater and self.exchange.take_request()):
            self._boot()
        return lines

    async def _probe(self, *_):
        if self.is_busy is None:
            await asyncio.Future()
        return "" if self.is_busy else "answered 404"

    def _boot(self):
        self.reboots += 1
        shutil.rmtree(self.settings.run)
        self.settings.run.mkdir()
        self.is_read_only = False
        self._start_daemon(healthy_at=self.loop.time() + START_SECONDS)
        if self.lasting_cause:
            self.fall_sick(self.lasting_cause)

    def _start_daemon(self, healthy_at):
        """Start without a downtime, as if that could not be saved."""
        clock = self.loop.time
        self.problems = DeviceProblems()
        self.tracker = DowntimeTracker(me="me")
        self.container = SimpleNamespace(slot=SLOT, is_running=True, attempt=None, volumes=())
        site = SimpleNamespace(
            peak_lease=0.0,
            tracker=self.tracker,
            inputs=FailoverInput(view=MeshView(at=clock()), movable={}, nodes={}),
            unhealthy_replicas=lambda: (SLOT,) if clock() < healthy_at else (),
        )
        agent = SimpleNamespace(
            replicas=lambda: [SimpleNamespace(slot=SLOT, workload=self.workload)],
            observed=SimpleNamespace(
                containers=[self.container],
                healthy_revision=lambda _: 1,
                is_complete=True,
                longest_stop=lambda: self.workload.stop_after,
            ),
            problems=self.problems,
            assigned={SLOT: None},
            site_decision=SimpleNamespace(stopping={SLOT}, leaders={}),
            ledger=builders.empty_ledger(),
            device=SimpleNamespace(name="n1"),
            emit_event=lambda kind, *_: self.events.append(kind),
        )
        failover_loop = SimpleNamespace(
            clock=clock,
            load_downtime=lambda: site,
            step=lambda: None,
            leaders=None,
            wakeup=asyncio.Event(),
            outcome=SimpleNamespace(owned={}),
            failover=SimpleNamespace(started_at=clock()),
        )
        self.failover = SimpleNamespace(
            agent=agent,
            failover_loop=failover_loop,
            settings=self.settings,
            report_due=asyncio.Event(),
            can_hand_over_address=lambda: False,
            find_unlock_blocker=None,
        )


@pytest.fixture
def device(tmp_path, monkeypatch):
    loop = VirtualLoop()
    yield Device(tmp_path, monkeypatch, loop)
    loop.close()


def run_job(device):
    device.workload = builders.workload(run=Run(timeout=60.0))
    device.container.attempt = SimpleNamespace(number=1)


def add_busy_probe(device):
    device.workload = builders.workload(busy=Busy(tcp=":80", timeout=1.0, at_most=7200.0))


@pytest.mark.parametrize("cause", [Cause.READ_ONLY_DISK, Cause.DISK_ERROR, Cause.PODMAN])
@pytest.mark.parametrize("prepare", [lambda _: None, run_job, add_busy_probe])
def test_a_sick_device_reboots_without_podman_and_waits_for_its_replicas(device, cause, prepare):
    prepare(device)
    device.fall_sick(cause)
    assert device.reboot() == "done"
    assert device.reboots == 1
    assert device.loop.time() >= START_SECONDS


def test_a_workload_that_answers_that_it_is_busy_still_delays_the_reboot(device):
    add_busy_probe(device)
    device.is_busy = True
    device.fall_sick(Cause.PODMAN)
    assert device.reboot() is None
    assert not device.reboots


def test_a_job_delays_the_reboot_of_a_device_without_tunnels(device):
    run_job(device)
    device.fall_sick(Cause.TUNNELS)
    assert device.reboot() is None
    assert not device.reboots


@pytest.mark.parametrize(
    ("cause", "dropped_states", "reboots"),
    [
        (Cause.READ_ONLY_DISK, {"rebooting", "recovering", "back"}, 0),
        (Cause.READ_ONLY_DISK, {"recovering", "back"}, 1),
        (Cause.PODMAN, {"rebooting", "recovering", "back"}, 1),
    ],
)
def test_a_hub_that_drops_replies_gets_no_second_reboot(device, cause, dropped_states, reboots):
    """The client then signs the same request again, also for the next boot."""
    device.lasting_cause = cause
    device.fall_sick(cause)
    device.dropped_states = dropped_states
    assert device.reboot() is None
    assert device.reboots == reboots


def test_replicas_start_again_if_a_reboot_is_never_confirmed(device):
    device.fall_sick(Cause.READ_ONLY_DISK)
    reports = request_reboot(None, "n1", now=False)
    next(each for each in reports if each and each.state == "rebooting")
    assert device.tracker.is_stopping
    device.run_for(reboot_call.CONFIRMATION_TIMEOUT + 1)
    assert not device.tracker.is_stopping
    with pytest.raises(CommandExit):
        list(reports)
    assert not device.reboots


@pytest.mark.parametrize("cause", [Cause.READ_ONLY_DISK, Cause.PODMAN])
def test_the_command_fails_if_the_device_comes_back_sick(device, cause):
    device.lasting_cause = cause
    device.fall_sick(cause)
    device.run_for(1)
    reports = request_reboot(None, "n1", now=False)
    report = next(each for each in reports if each and each.state == "back")
    assert Reboot(node="n1", unhealthy_before={SLOT}).progress(report, 0.0).state == "failed"
    assert device.reboots == 1


def test_a_failed_disk_that_cannot_start_the_updater_ends_in_a_reset(device):
    device.can_start_updater = False
    device.fall_sick(Cause.DISK_ERROR)
    assert device.reboot() == "done"
    assert device.reboots == 1


@pytest.mark.parametrize(("cause", "can_reset"), [(Cause.PODMAN, True), (Cause.DISK_ERROR, False)])
def test_the_command_fails_if_nothing_reboots_the_device(device, cause, can_reset):
    """A device whose disk works is never reset."""
    device.can_start_updater = False
    device.can_reset = can_reset
    device.fall_sick(cause)
    with pytest.raises(CommandExit):
        device.reboot()
    assert device.events == ["refused"]
    assert not device.reboots
    assert not device.tracker.is_stopping
    assert not device.exchange.reset_file.exists()
    assert not device.exchange.request_file.exists()


def begin_trial(device):
    device.exchange.write_record(Record(phase="trial"))
    device.tracker.begin(DowntimeNotice(1, 3600.0), "upgrade")


def begin_staging(device):
    device.is_updater_busy = True


def use_up_reserve(device):
    device.problems.report(NO_RESERVE_PROBLEM, "summary", "advice")


def damage_record(device):
    device.exchange.record_file.write_bytes(bytes(64))


@pytest.mark.parametrize("prepare", [begin_trial, begin_staging, use_up_reserve, damage_record])
def test_nothing_that_a_failed_disk_cannot_end_delays_the_reboot(device, prepare):
    prepare(device)
    device.fall_sick(Cause.READ_ONLY_DISK)
    assert device.reboot() == "done"


def test_a_broken_podman_does_not_interrupt_an_upgrade(device):
    begin_trial(device)
    device.fall_sick(Cause.PODMAN)
    with pytest.raises(CommandExit):
        device.reboot()
    assert not device.reboots
