"""What is said in plain JSON at a topic of its own; figures are `edge.telemetry`'s."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

State = Literal["online", "offline"]


class NodeStatus(Struct, frozen=True):
    """Whether a device is connected: a hint, told by itself or by its last will."""

    state: State


class Question(Struct, frozen=True, omit_defaults=True):
    """What a hub asks a device for."""

    streams: Annotated[
        tuple[str, ...], Meta(description="what a restored hub lost, at most 256")
    ]
    behind: Annotated[
        int,
        Meta(
            description="for a restored device: the start that it has to go on behind"
        ),
    ] = 0
    schema: Annotated[
        int, Meta(description="as at fleet/reads, which a broker may not have kept")
    ] = 0
    hub: Annotated[int, Meta(description="as at fleet/reads")] = 0


class Versions(Struct, frozen=True):
    """Which edge-node a device runs, and which there is."""

    installed_version: str | None
    latest_version: str
