"""Unsigned JSON messages on MQTT topics; for metrics see `edge.telemetry`."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

ConnectionState = Literal["online", "offline"]


class NodeStatus(Struct, frozen=True):
    """Whether a device is connected: a hint from the device or its last will."""

    state: ConnectionState


class Question(Struct, frozen=True, omit_defaults=True):
    """A hub's request to a device for documents that the hub has lost."""

    streams: Annotated[
        tuple[str, ...], Meta(description="streams a restored hub lost, at most 256")
    ]
    behind: Annotated[
        int, Meta(description="for a restored device: the boot count that it must exceed")
    ] = 0
    schema: Annotated[int, Meta(description="as in fleet/reads, which a broker may have lost")] = 0
    hub: Annotated[int, Meta(description="as in fleet/reads")] = 0


class Versions(Struct, frozen=True):
    """A device's installed edge-node version, and the latest available one."""

    installed_version: str | None
    latest_version: str
