"""API types for the results of the hub's checks of its MQTT broker."""

from typing import Annotated

from msgspec import Struct

from edge.api import doc

BROKER_CHECKS_TIMEOUT = 240.0
"""Seconds after which the hub skips its remaining checks of the MQTT broker."""


class BrokerCheck(Struct, frozen=True, kw_only=True):
    """The result of one broker check."""

    name: Annotated[str, doc("check name; see docs/guides/external-broker.md")]
    level: Annotated[str, doc("`ok`, `warning` or `problem`")]
    text: str
    advice: Annotated[str, doc("the broker setting that fixes the failed check")] = ""


class BrokerChecks(Struct, frozen=True, kw_only=True):
    """The results of the broker checks that could be run, in order."""

    checks: tuple[BrokerCheck, ...] = ()
