"""Handles ``unlock-request`` and ``unlock``, with which an operator unlocks this device."""

import msgspec

from node.remote.call import RemoteCall
from node.remote.stream import CallStream
lazy from edge.remote.unlock import LockState, UnlockOrder


async def send_requests(call: RemoteCall, stream: CallStream) -> None:
    is_locked = call.context.agent.device.is_locked
    requests = call.context.unlocking().operator_requests() if is_locked else ()
    await stream.send(msgspec.json.encode(LockState(is_locked=is_locked, requests=requests)))


async def accept_reply(call: RemoteCall, stream: CallStream) -> None:
    order = call.decode_body(UnlockOrder)
    is_locked = call.context.agent.device.is_locked
    if is_locked and call.context.unlocking().accept_reply(order.reply, call.operators):
        is_locked = False
        call.context.require_report()
    await stream.send(msgspec.json.encode(LockState(is_locked=is_locked)))
