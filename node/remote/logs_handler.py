"""Handles ``log`` and ``logs``: streams container logs and device events."""

from edge.remote.bodies import DeviceLogsRequest, ReplicaLogsRequest
from node.logs import streaming
from node.logs.sources import LogCatalog
from node.remote.call import RemoteCall
from node.remote.stream import CallStream


async def serve_replica_log(call: RemoteCall, stream: CallStream) -> None:
    """Send one replica's log, including that of containers that replace it."""
    await _serve(call, call.decode_body(ReplicaLogsRequest), stream)


async def serve_device_logs(call: RemoteCall, stream: CallStream) -> None:
    """Send all logs of this device."""
    await _serve(call, call.decode_body(DeviceLogsRequest), stream)


async def _serve(call: RemoteCall, request: DeviceLogsRequest, stream: CallStream) -> None:
    agent = call.context.agent
    catalog = LogCatalog(
        containers=lambda: agent.observed.containers,
        journal=agent.journal,
        store=await call.context.runtime.image_folder(),
        folders=call.context.host.logs,
        counter=call.context.log_counter,
    )
    await streaming.stream_logs(request, catalog, agent.device.clock, stream.send)
