"""Substitutes a device's label values for ``@{label}`` in a workload's env and files.

Operators sign a device's labels, so a hub cannot change these values. ``@{site}`` and
``@{node}`` are always defined. ``@@{`` is the escape for a literal ``@{``.
"""

import re
from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from edge.model import Workload

SITE_LABEL = "site"
NODE_LABEL = "node"
HOST_NAME_MAX = 64  # gethostname(2)
LABEL_PLACEHOLDER_PATTERN = re.compile(r"@(@?)\{([^{}\n]*)\}")


def referenced_labels(texts: Iterable[str]) -> tuple[str, ...]:
    """Return the distinct label names in the ``@{label}`` placeholders of these texts.

    The escape ``@@{`` is reported as `NODE_LABEL`, so that substitution still runs and unescapes
    it.
    """
    matches = (mark for text in texts for mark in LABEL_PLACEHOLDER_PATTERN.finditer(text))
    return tuple(sorted({NODE_LABEL if mark[1] else mark[2] for mark in matches}))


def substitute_labels(text: str, values: Mapping[str, str]) -> str:
    """Replace placeholders with their values; leave unknown ones unchanged."""

    def value(mark: re.Match[str]) -> str:
        return mark[0][1:] if mark[1] else values.get(mark[2], mark[0])

    return LABEL_PLACEHOLDER_PATTERN.sub(value, text)


def escape_placeholders(text: str) -> str:
    """Return a template that `substitute_labels` turns into ``text``."""
    return LABEL_PLACEHOLDER_PATTERN.sub(lambda mark: f"@{mark[0]}", text)


def missing_label(workload: Workload, labels: Mapping[str, str]) -> str:
    """Return the first label that a workload refers to and a device lacks, or ""."""
    required = (each for each in workload.values if each not in {SITE_LABEL, NODE_LABEL})
    return next((each for each in required if each not in labels), "")


def substitute_workload_labels(workload: Workload, values: Mapping[str, str]) -> Workload:
    """Return a workload with a device's label values substituted in its settings."""
    if not workload.values:
        return workload
    return replace(
        workload,
        env={name: substitute_labels(text, values) for name, text in workload.env.items()},
        files={path: substitute_labels(text, values) for path, text in workload.files.items()},
        hostname=_host_name(workload.hostname, values),
        values=(),
    )


def _host_name(text: str, values: Mapping[str, str]) -> str:
    name = substitute_labels(text, values)
    return name if name == text else name[:HOST_NAME_MAX].rstrip("-.")
