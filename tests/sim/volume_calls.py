"""Lets `edgectl volumes` call simulated devices.

The devices' real rules decide. This module stands for the transport, and for the staging of files.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

import msgspec

from edge.errors import EdgeError, Unreachable
from edge.placement import volumes
from edge.remote.bodies import ListedPoint, ListedVolume, PromoteVolumeRequest, VolumeListing
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import call_client, fanout
from edge.tools.sim import fleet
from edge.tools.sim.device.node import SimDevice
from edge.tools.sim.device.volumes import SimCopy
from edge.tools.sim.simulation import Simulation
from node.replication.model.models import VolumeSpec
from node.replication.rules import restoring
from node.replication.runtime.role_changes import staging_folder
from tests.sim.combined.edgectl import current_process


class _Response:
    def __init__(self, body: bytes) -> None:
        self._body = body

    def send(self, _confirmation: bytes) -> None:
        """Do nothing: the simulated call has already ended."""

    def read_all(self, *_: object) -> bytes:
        return self._body

    def take(self, *_: object) -> bytes | None:
        chunk = self._body
        self._body = b""
        return chunk or None


@contextmanager
def volume_calls(world: Simulation) -> Iterator[None]:
    def query(_fleet, names, call, _body) -> fanout.FanoutResult:
        assert call == "volumes"
        listings = {e: msgspec.to_builtins(_list_volumes(world.nodes[e])) for e in names}
        return fanout.FanoutResult(responses=listings, errors={})

    @contextmanager
    def open_call(_fleet, name, call, request) -> Iterator[_Response]:
        node = world.nodes[name]
        if node.daemon is None or call not in HANDLERS:
            raise Unreachable(f"{name} cannot answer {call}")

        async def handle() -> str | EdgeError:
            try:
                return await HANDLERS[call](world, node, request)
            except EdgeError as error:
                return error

        task = node.daemon.thread.start_task(handle())
        while not task.done():
            current_process().sleep(0.25)
        if isinstance(error := task.result(), EdgeError):
            raise CommandExit(ExitCode.FAILURE, str(error))
        yield _Response(task.result().encode())

    with (
        patch.object(fanout, "query_devices_in_parallel", query),
        patch.object(call_client, "open_call", open_call),
    ):
        yield


def _list_volumes(node: SimDevice) -> VolumeListing:
    replicas = node.daemon.agent.replicas()
    stored = (
        ListedVolume(
            deployment=deployment,
            volume=name,
            used_by=tuple(e.slot for e in replicas if name in volumes.named_volumes(e.workload)),
        )
        for deployment, name in sorted(node.storage.volumes)
    )
    points = (
        ListedPoint(
            id=copy.point.id,
            deployment=copy.point.deployment,
            volume=name,
            reason=copy.point.reason,
            series=copy.point.series,
            revision=copy.point.revision,
            taken_at=fleet.SIM_START_TIME + copy.taken_at,
        )
        for copy in node.storage.points.values()
        for name in copy.files
    )
    manager = node.daemon.services.backups.loaded
    return VolumeListing(
        volumes=tuple(stored),
        points=tuple(points),
        backups=tuple(manager.list_backups()) if manager else (),
        now=node.wall_clock_time(),
    )


async def _promote(world: Simulation, node: SimDevice, request: PromoteVolumeRequest) -> str:
    coordinator = node.daemon.load_driver().coordinator
    inputs = coordinator.require_unit(request)
    specs = None
    if request.source and request.source.kind == "backup":
        staged = await coordinator.backups.stage(inputs, request.source.id)
        specs = restoring.usable_volumes(inputs.unit, staged)
    elif request.source:
        (point,) = (e for e in node.storage.points.values() if e.point.id == request.source.id)
        node.storage.copies[staging_folder(inputs.unit)] = SimCopy(files=dict(point.files))
        specs = tuple(VolumeSpec(name=each) for each in point.files)
    outcome = coordinator.promote(request, specs)
    world.leaders.allow_loss(node.name)
    return outcome


async def _back_up(_world: Simulation, node: SimDevice, volume) -> str:
    coordinator = node.daemon.load_driver().coordinator
    return await coordinator.backups.back_up(
        coordinator.find_unit(volume.deployment, volume.volume)
    )


HANDLERS = {"volume-promote": _promote, "volume-upload": _back_up}
