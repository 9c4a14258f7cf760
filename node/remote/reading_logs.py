"""Handles ``log`` and ``logs``: streams container logs and device events."""

from edge.remote.bodies import ReadLog, ReadLogs
from node.logs import reading
from node.logs.shelf import Shelf
from node.remote.call import RemoteCall
from node.remote.stream import Stream


async def serve_one(call: RemoteCall, stream: Stream) -> None:
    """Send one replica's log, including that of containers that replace it."""
    await _serve(call, call.read(ReadLog), stream)


async def serve_all(call: RemoteCall, stream: Stream) -> None:
    """Send all logs of this device."""
    await _serve(call, call.read(ReadLogs), stream)


async def _serve(call: RemoteCall, request: ReadLogs, stream: Stream) -> None:
    agent = call.place.agent
    shelf = Shelf(
        containers=lambda: agent.here.containers,
        journal=agent.journal,
        store=await call.place.runtime.store(),
        folders=call.place.host.logs,
    )
    await reading.serve(request, shelf, agent.device.clock, stream.send)
