"""Posts points to the remote write receiver, and distinguishes refused data from a failure."""

import os
from collections.abc import Sequence
from pathlib import Path
from urllib.parse import urlunsplit

from edge import files
from edge.errors import ConfigError, Unreachable
from edge.web import proxies
from hub.alerts.notifications import receivers, transports
from hub.alerts.notifications.receivers import Webhook
from hub.alerts.notifications.transports import RejectedError, ServerError
from hub.alerts.notifications.webhook_formats import WebhookRequest
from hub.remote_write import encoding
from hub.remote_write.encoding import QueuedPoint
from hub.settings import Settings

REFUSED_DATA_STATUSES = frozenset({400, 409, 413, 422})
TOO_OLD = "too old sample"
"""Prometheus 2 returns this with HTTP 500, although a retry cannot succeed."""


def post_points(settings: Settings, points: Sequence[QueuedPoint]) -> str:
    """Return "" or why the points were refused for good; raise `EdgeError` to retry later."""
    receiver = _load_receiver(settings)
    if refusal := _post(receiver, points):
        # VictoriaMetrics returns 400 for a wrong path too. Then it also refuses an empty request.
        if _post(receiver, ()):
            raise Unreachable(refusal)
        return refusal
    return ""


def _post(receiver: Webhook, points: Sequence[QueuedPoint]) -> str:
    parts, _ = receivers.split_url(receiver.url)
    request = WebhookRequest(
        target=urlunsplit(("", "", parts.path or "/", parts.query, "")),
        body=encoding.encode_request(points),
        headers=encoding.HEADERS | receiver.headers,
    )
    try:
        transports.post_webhook(receiver, request)
    except (RejectedError, Unreachable) as error:
        problem = str(error).removeprefix("cannot notify ")
        is_refused = isinstance(error, RejectedError) and error.status in REFUSED_DATA_STATUSES
        if is_refused or (isinstance(error, ServerError) and TOO_OLD in problem):
            return problem
        raise Unreachable(problem) from error
    return ""


def _load_receiver(settings: Settings) -> Webhook:
    """Read the files for each request, so that a new token needs no restart."""
    parts, port = receivers.split_url(settings.remote_write_url)
    headers_file = settings.remote_write_headers_file
    ca_file = settings.remote_write_ca_file
    return Webhook(
        url=settings.remote_write_url,
        private=proxies.choose_proxy(parts.scheme, parts.hostname or "", port, os.environ) is None,
        headers=_read_headers(settings.state / headers_file) if headers_file else {},
        ca_file=str(settings.state / ca_file) if ca_file else "",
    )


def _read_headers(path: Path) -> dict[str, str]:
    """Parse lines of ``Name: value``. An error never quotes a line, which may hold a token."""
    content = files.read(path, at_most=receivers.CONFIG_MAX_BYTES)
    if content is None:
        raise ConfigError(f"cannot find {path}")
    headers = {}
    for number, line in enumerate(content.decode("utf-8-sig", "replace").splitlines(), 1):
        name, colon, value = (each.strip() for each in line.partition(":"))
        if not line.strip() or name.startswith("#"):
            continue
        if not colon or any(receivers.header_problems({name: value})):
            raise ConfigError(f"cannot use line {number} of {path}: write `Name: value` in ASCII")
        headers[name] = value
    return headers
