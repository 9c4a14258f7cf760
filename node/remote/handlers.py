"""The table of remote calls that this device serves, with their handlers.

A new call needs an entry here, a body type in `edge.remote.bodies` and a handler that
takes the call and a byte stream. An `EdgeError` that it raises is shown to the
operator.
"""

from collections.abc import Awaitable, Callable, Mapping
from types import MappingProxyType

from edge.remote.bodies import CopyVolume, OfVolume
from node.remote import (
    copying,
    describing,
    executing,
    forwarding,
    reaching,
    reading_logs,
    restarting,
    running_jobs,
)
from node.remote.call import RemoteCall, Service
from node.remote.stream import Stream
from node.remote.volumes import content, stock

Handler = Callable[[RemoteCall, Stream], Awaitable[None]]


def _changing_volumes(handler: Handler) -> Handler:
    """Return a handler after which the device reports its volumes again."""

    async def serve(call: RemoteCall, stream: Stream) -> None:
        try:
            await handler(call, stream)
        finally:
            call.place.on_volumes_changed()

    return serve


HANDLERS: Mapping[str, Service] = MappingProxyType(
    {
        "copy-in": Service(serve=copying.take),
        "copy-out": Service(serve=copying.send),
        "describe": Service(serve=describing.serve, is_of_container=False),
        "exec": Service(serve=executing.serve),
        "log": Service(serve=reading_logs.serve_one),
        "logs": Service(serve=reading_logs.serve_all, is_of_container=False),
        "port-forward": Service(serve=forwarding.serve),
        "reach": Service(serve=reaching.serve),
        "restart": Service(serve=restarting.serve),
        "run": Service(serve=running_jobs.serve, is_of_container=False, is_of_job=True),
        "volume-in": Service(
            serve=_changing_volumes(content.take),
            is_of_container=False,
            volume=CopyVolume,
        ),
        "volume-out": Service(
            serve=content.send, is_of_container=False, volume=CopyVolume
        ),
        "volume-remove": Service(
            serve=_changing_volumes(stock.remove),
            is_of_container=False,
            volume=OfVolume,
        ),
        "volumes": Service(serve=stock.tell, is_of_container=False, is_sifted=True),
    }
)
"""Call name, as operators sign it → its handler."""
