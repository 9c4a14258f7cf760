"""Translates a Compose service's published ``ports``."""

import re
from collections.abc import Iterator

from edge.ctl.compose.document.nodes import YamlCursor
from edge.ctl.compose.models import ComposeService, ManifestField, Translation

_RANGE = re.compile(r"\d{1,5}(?:-\d{1,5})?", re.ASCII)
_ADVICE = 'write "8080:80", with the host port first'
WILDCARD_ADDRESSES = ("0.0.0.0", "::")  # noqa: S104 - only compared, never bound


def translate_published_ports(service: ComposeService) -> Iterator[Translation]:
    """Yield the published ports of a service that has a network namespace of its own."""
    mode = service.fields.get("network_mode")
    if mode is not None and mode.text() in {"host", "none"}:
        return
    for entry in service.get_list("ports"):
        yield ManifestField.list_item("ports", to_manifest_port(entry), entry)


def container_ports(service: ComposeService) -> dict[str, YamlCursor]:
    """Return the container's side of each entry of ``ports``: ``80`` or ``50-53/udp``."""
    return {to_manifest_port(e).rpartition(":")[2]: e for e in service.get_list("ports")}


def to_manifest_port(at: YamlCursor) -> str:
    """Convert a published port to manifest syntax."""
    if at.is_map:
        return _long_syntax_port(at)
    text, _, protocol = at.text().strip().partition("/")
    *before, inside = text.rsplit(":", 2)
    host, address = before.pop() if before else "", "".join(before)
    if not all(_RANGE.fullmatch(each) for each in (inside, host or inside)):
        raise at.invalid_value_error(_ADVICE)
    return _format_port(at, (address, host, inside), protocol)


def _long_syntax_port(at: YamlCursor) -> str:
    fields = {key: each.text() for key, each in at.mapping_entries().items() if each.is_scalar}
    if not fields.get("target"):
        raise at.error("cannot publish a port without `target`, the container port")
    inside, host = fields["target"], fields.get("published", "")
    if not all(_RANGE.fullmatch(each) for each in (inside, host or inside)):
        raise at.error("cannot parse `target` or `published`: write port numbers")
    address, protocol = fields.get("host_ip", ""), fields.get("protocol", "")
    return _format_port(at, (address, host, inside), protocol)


def _format_port(at: YamlCursor, parts: tuple[str, str, str], protocol: str) -> str:
    address, host, container = parts
    if not host:
        problem = f"cannot publish port {container} on a random host port"
        raise at.error(f'{problem}: write "{container}:{container}", host port first')
    if ("-" in host) != ("-" in container):
        problem = f"cannot map the host range {host} to a single container port"
        raise at.error(f'{problem}: write one, "{host.partition("-")[0]}:{container}"')
    address = address.strip("[]")
    address = "" if address in WILDCARD_ADDRESSES else address
    address = f"[{address}]" if ":" in address else address
    prefix = f"{address}:" if address else ""
    suffix = f"/{protocol.lower()}" if protocol.lower() not in {"", "tcp"} else ""
    return f"{prefix}{host}:{container}{suffix}"
