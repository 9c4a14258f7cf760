"""Checks the keys and texts that `site set`, `site import` and ``fleet.toml`` give a site."""

from collections.abc import Callable, Mapping
from contextlib import suppress

from edge.documents.operator_signed import FAILURE_TIMEOUT_MAX
from edge.manifest import rollout, scalars, sections, values
from edge.services.floating_address import address_problem
from edge.status.site_settings import SETTING_KEYS, STATUS_PREFIX, VALUE_PREFIX
from edge.tools.ctl.compose import credentials
from edge.util.units import format_exact_duration

FAILURE_TIMEOUT_MIN = 1.0  # seconds; the failure detector needs about as long
MISTAKEN_KEYS = frozendict(
    {
        "failure-timeout": "write failure_timeout",
        "time_zone": "write timezone",
        "time-zone": "write timezone",
        "hours": "write opens and lasts",
        "hours.opens": "write opens",
        "hours.lasts": "write lasts",
        "hours.zone": "write timezone",
        "voters": "use `edgectl site voters`",
    }
)
"""Keys that would otherwise become values, although a setting was meant."""


def canonical_key(key: str) -> str:
    """Return a setting's name, or ``values.KEY`` for any other key; raise `ValueError`."""
    if key in SETTING_KEYS:
        return key
    if advice := MISTAKEN_KEYS.get(key):
        raise ValueError(f"cannot set {key}: {advice}, or {VALUE_PREFIX}{key} for a value")
    if key.startswith(STATUS_PREFIX):
        raise ValueError(f"cannot set {scalars.quote_value(key)}: the status is read-only")
    name = key.removeprefix(VALUE_PREFIX)
    if name == "timezone":
        raise ValueError(f"cannot set {key}: write timezone, which @{{timezone}} follows")
    if problem := values.key_problem(name):
        raise ValueError(problem)
    return VALUE_PREFIX + name


def parse_setting(key: str, text: str) -> str:
    """Return a text as `read_settings` spells it, "" for the default; raise `ValueError`."""
    key = canonical_key(key)
    if not text:
        return ""
    if key in _PARSERS:
        return _PARSERS[key](text)
    name = key.removeprefix(VALUE_PREFIX)
    if len(text) <= scalars.MAX_TEXT_CHARS and credentials.is_secret_variable(name, text):
        problem = f"cannot set {name}: it looks like a credential, and values are not encrypted"
        advice = f"use `edgectl secret set DEPLOYMENT/NAME --site SITE`, or rename {name}"
        raise ValueError(f"{problem}; {advice}")
    return scalars.parse_text(text)


def _duration_parser(low: float, high: float) -> Callable[[str], str]:
    def parse(text: str) -> str:
        duration: str | float = text
        with suppress(ValueError):
            duration = float(text)
        return format_exact_duration(scalars.duration_parser(low, high)(duration))

    return parse


def _parse_address(text: str) -> str:
    if why := address_problem(text):
        raise ValueError(f"cannot use {scalars.quote_value(text)} as a floating address: {why}")
    return text


def _parse_switch(text: str) -> str:
    if text.lower() in {"true", "on", "yes", "1"}:
        return "true"
    if text.lower() in {"false", "off", "no", "0"}:
        return ""
    raise scalars.invalid_value_error(text, "write true or false")


_PARSERS: Mapping[str, Callable[[str], str]] = frozendict(
    timezone=rollout.parse_time_zone,
    opens=sections.parse_cron,
    lasts=_duration_parser(*rollout.WINDOW_DURATION_RANGE),
    address=_parse_address,
    dns=_parse_switch,
    failure_timeout=_duration_parser(FAILURE_TIMEOUT_MIN, FAILURE_TIMEOUT_MAX),
)
