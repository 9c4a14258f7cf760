"""Unsigned JSON messages on MQTT topics; for metrics see `edge.telemetry`."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

ConnectionState = Literal["online", "offline"]


class NodeStatus(Struct, frozen=True, omit_defaults=True):
    """An MQTT message on whether a device is online, sent by the device or as its last will."""

    state: ConnectionState
    is_shut_down: Annotated[bool, Meta(description="whether it has shut down in order")] = False


class Question(Struct, frozen=True, omit_defaults=True):
    """A hub's request to a device for documents that the hub has lost."""

    streams: Annotated[
        tuple[str, ...],
        Meta(description="names of the documents that a restored hub lost, at most 256"),
    ]
    behind: Annotated[int, Meta(description="boot count that a restored device must exceed")] = 0
    schema: Annotated[int, Meta(description="schema version that status reports must use")] = 0
    hub: Annotated[int, Meta(description="highest schema version that the hub supports")] = 0


class Versions(Struct, frozen=True):
    """A device's installed edge-node version, and the latest available one."""

    installed_version: str | None
    latest_version: str
