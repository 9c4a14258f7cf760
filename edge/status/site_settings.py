"""A site's signed settings and values as one table of texts, as a spreadsheet has them."""

from edge.documents import SiteNetwork, SiteRecord, SiteSettings
from edge.trust import Ledger
from edge.util.units import format_exact_duration

SETTING_KEYS = ("timezone", "opens", "lasts", "address", "dns", "failure_timeout")
VALUE_PREFIX = "values."
STATUS_PREFIX = "status."
"""Marks the columns of `edgectl get sites` that cannot be set."""


def read_settings(ledger: Ledger, site: str) -> dict[str, str]:
    """Return the settings that differ from their defaults, followed by the values."""
    record = ledger.newest(SiteRecord).get(site)
    network = ledger.newest(SiteNetwork).get(site)
    services = ledger.newest(SiteSettings).get(site)
    texts = dict.fromkeys(SETTING_KEYS, "")
    if record:
        texts["timezone"] = record.timezone
        texts |= {VALUE_PREFIX + key: text for key, text in sorted(record.values.items())}
    if record and record.hours:
        texts["opens"] = record.hours.opens
        texts["lasts"] = format_exact_duration(record.hours.lasts)
    if network:
        texts["address"] = network.address
    if network and network.failure_timeout:
        texts["failure_timeout"] = format_exact_duration(network.failure_timeout)
    if services and services.dns:
        texts["dns"] = "true"
    return {key: text for key, text in texts.items() if text}


def select_values(settings: dict[str, str]) -> dict[str, str]:
    """Return the values in a table of settings, by the key that ``@{key}`` uses."""
    values = (item for item in settings.items() if item[0].startswith(VALUE_PREFIX))
    return {key.removeprefix(VALUE_PREFIX): text for key, text in values}
