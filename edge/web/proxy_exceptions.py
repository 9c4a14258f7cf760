"""Finds the entries of ``no_proxy`` that can never match, such as Windows' ``192.168.1.*``."""

import re
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import IPv4Address, ip_address, ip_network, summarize_address_range

PORT = r"(?::\d{1,5})?"
DOMAIN_PATTERN = re.compile(rf"(?:\*?\.)?(?:[\w-]+\.)*[\w-]*[a-z_][\w-]*{PORT}", re.IGNORECASE)
ADDRESS_PATTERN = re.compile(rf"\[(.+)\]{PORT}|([\d.]+){PORT}")
SHORT_NETWORK_PATTERN = re.compile(r"((?:\d+\.){0,2}\d+)(?:(?:\.\*)+|\.?|/(\d+))")
IPV4_OCTETS = 4
GENERAL_ADVICE = "give a domain, an IP address, a network or HOST:PORT"


def find_problem(entries: Iterable[str]) -> str:
    """Return what is wrong with the first entry that can never match, and its remedy; else ""."""
    for entry in entries:
        if not _can_match(entry):
            forms = _working_forms(entry)
            is_known = forms and all(map(_can_match, forms))
            advice = f"write {' and '.join(map(repr, forms))}" if is_known else GENERAL_ADVICE
            return f"the proxy exception {entry!r} never matches: {advice}"
    return ""


def _can_match(entry: str) -> bool:
    """Return whether `edge.web.proxies.is_listed` understands an entry."""
    if entry == "*" or DOMAIN_PATTERN.fullmatch(entry):
        return True
    try:
        if address := ADDRESS_PATTERN.fullmatch(entry):
            ip_address(address[1] or address[2])
        else:
            ip_network(entry, strict=False)
    except ValueError:
        return False
    return True


def _working_forms(entry: str) -> list[str]:
    """Return the entries that probably say what was meant."""
    if short := SHORT_NETWORK_PATTERN.fullmatch(entry):
        octets = short[1].split(".")
        address = ".".join([*octets, *["0"] * (IPV4_OCTETS - len(octets))])
        return [f"{address}/{short[2] or 8 * len(octets)}"]
    with suppress(ValueError):
        first, last = map(IPv4Address, entry.split("-"))
        return list(map(str, summarize_address_range(first, last)))
    if "://" in entry:
        return [entry.partition("://")[2].partition("/")[0]]
    if "*" in entry:
        return [entry.rpartition("*")[2].partition(".")[2]]
    return [entry.rstrip(".")]
