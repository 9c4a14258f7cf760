"""Handles ``wipe``: stores the order and restarts the daemon, which then runs `node.wipe`."""

import asyncio
import signal

import msgspec

from edge.remote.wipe import WipeRequest, WipeStatus
from node.device.state_files import StateFile
from node.device.store import WIPE_FILE_NAME
from node.remote.call import RemoteCall
from node.remote.stream import CallStream

WIPE_FILE = StateFile(WIPE_FILE_NAME, WipeStatus, on_damage="set-aside")
RESTART_DELAY = 1.0
"""Seconds in which the response and the call's event can leave the device."""


async def serve(call: RemoteCall, stream: CallStream) -> None:
    request = call.decode_body(WipeRequest)
    folder = call.context.agent.device.store.state
    status = folder.load(WIPE_FILE)
    if status is None or status.id != request.id:
        status = WipeStatus(id=request.id)
        folder.save(WIPE_FILE, status)
        call.context.require_report()
        asyncio.get_running_loop().call_later(RESTART_DELAY, signal.raise_signal, signal.SIGTERM)
    await stream.send(msgspec.json.encode(status))
