"""What the hub found when it tried its broker."""

from typing import Annotated

from msgspec import Meta, Struct

CHECKED_WITHIN = 240.0
"""Seconds after which the hub gives up what it has not asked yet."""


class BrokerCheck(Struct, frozen=True, kw_only=True):
    """One question, and what its answer means."""

    name: Annotated[str, Meta(description="a word that docs/brokers.md explains")]
    level: Annotated[str, Meta(description="`ok`, `warning` or `problem`")]
    text: str
    advice: Annotated[str, Meta(description="which setting gives what is missing")] = ""


class BrokerChecks(Struct, frozen=True, kw_only=True):
    """The questions that could be asked, in their order."""

    checks: tuple[BrokerCheck, ...] = ()
