"""Translates ``deploy.placement`` into device labels."""

import re
from collections.abc import Iterable

from edge import names
from edge.names import ENCRYPTED_LABEL
from edge.tools.ctl.compose.document.nodes import YamlCursor
from edge.tools.ctl.compose.models import Notice
from edge.tools.ctl.compose.selection import NODE_LABEL
from edge.tools.ctl.compose.stack_files import find, text_at

ARCHITECTURE_LABEL = f"{names.FACT_PREFIX}arch"
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm", "armv6l": "arm"}
"""The kernel's names, which Swarm uses → the OCI names."""
LABEL_ADVICE = (
    "label the devices with `edgectl node label DEVICE KEY=VALUE`,"
    " and write `node.labels.KEY == VALUE`"
)
SYNTAX_ADVICE = "write `node.hostname == DEVICE` or `node.labels.KEY == VALUE`"
ENCRYPTION_CONSTRAINT = f"node.labels.{ENCRYPTED_LABEL} == true"
_CONSTRAINT = re.compile(r"([^=!\s]+)\s*(==|!=)\s*(.*)")
_LABEL_ATTRIBUTE = re.compile(r"(?:node|engine)\.labels\.(.+)")


def read_constraints(
    service: YamlCursor, *, has_secrets: bool
) -> tuple[dict[str, str], list[Notice]]:
    """Return the labels that a service requires, and a notice for each other constraint."""
    labels: dict[str, str] = {}
    notices = []
    for entry in _entries(service):
        if _names_encryption(entry):
            continue
        try:
            label = _required_label(text_at(entry), has_secrets=has_secrets)
        except ValueError as error:
            notices.append(Notice(f"constraint {entry.quoted_value} is ignored: {error}", entry))
            continue
        if label and labels.setdefault(*label) != label[1]:
            why = "it contradicts an earlier one; remove one of them"
            notices.append(Notice(f"constraint {entry.quoted_value} is ignored: {why}", entry))
    return labels, notices


def requires_encryption(service: YamlCursor) -> bool:
    """Return whether a service needs an encrypted device. This constraint is never ignored."""
    entries = [each for each in _entries(service) if _names_encryption(each)]
    for entry in entries:
        if text_at(entry).replace(" ", "") != ENCRYPTION_CONSTRAINT.replace(" ", ""):
            raise entry.invalid_value_error(f"write `{ENCRYPTION_CONSTRAINT}`")
    return bool(entries)


def _names_encryption(entry: YamlCursor) -> bool:
    return ENCRYPTED_LABEL in text_at(entry).lower()


def _entries(service: YamlCursor) -> Iterable[YamlCursor]:
    at = find(service, "deploy", "placement", "constraints")
    if at is None:
        return ()
    return at.lenient_items() if at.is_list else (at.child(at.node, 0),)


def _required_label(constraint: str, *, has_secrets: bool) -> tuple[str, str] | None:
    """Return a constraint's label, or None if every device meets it; raise with advice."""
    match = _CONSTRAINT.fullmatch(constraint)
    if match is None:
        raise ValueError(SYNTAX_ADVICE)
    attribute = match[1].lower()
    is_equal = match[2] == "=="
    value = match[3]
    if attribute == "node.platform.os":
        if (value.lower() == "linux") != is_equal:
            raise ValueError("all devices run Linux; exclude this service with --without")
        return None
    if attribute == "node.role":
        raise ValueError(f"devices are neither managers nor workers; {LABEL_ADVICE}")
    if not is_equal:
        raise ValueError(f"devices cannot be excluded; {LABEL_ADVICE}")
    key, value = _to_label(attribute, value)
    if has_secrets and key.startswith(names.FACT_PREFIX):
        raise ValueError(
            f"a device reports this itself, and could fake it to get secrets; {LABEL_ADVICE}"
        )
    if not (value and names.LABEL_KEY.fullmatch(key) and names.LABEL_VALUE.fullmatch(value)):
        raise ValueError(f"no device can have such a name or label; {LABEL_ADVICE}")
    return key, value


def _to_label(attribute: str, value: str) -> tuple[str, str]:
    if attribute == "node.hostname":
        return NODE_LABEL, value.lower()
    if attribute == "node.platform.arch":
        return ARCHITECTURE_LABEL, ARCHITECTURES.get(value, value)
    if label := _LABEL_ATTRIBUTE.fullmatch(attribute):
        return label[1], value
    raise ValueError(SYNTAX_ADVICE)
