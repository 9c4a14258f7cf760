"""Keys, certificates, links and join tokens that expire soon or have expired."""

from collections.abc import Iterator

from edge.api.alerts import AlertRow
from edge.api.nodes import NodeRow
from edge.documents import Voucher
from edge.health.problems import Kind, Problem, Subject, device_subject
from edge.health.rows import Credential, FleetRows
from edge.util.units import DAY

SHORT_LIFETIME_MAX = 7 * DAY
"""Links and join tokens that last no longer than this are meant to expire."""
WARNING_PERIOD = 30 * DAY
MQTT_WARNING_PERIOD = 14 * DAY
WARNING_FRACTION = 0.25
"""The largest part of a lifetime with a warning. Devices and ACME clients renew at a third."""
LINK_PREFIX = "link "
TOKEN_PREFIX = "token "  # noqa: S105 - the start of an alert's subject
SERVER_CERTIFICATE_ADVICE = {
    "external broker": "on the hub: edge-hub broker FOLDER; restart the broker with the new files",
    "shared dashboard": "renew it, then on the hub: edge-hub certificate CHAIN KEY",
    "fleet CA": "on the stopped hub: edge-hub rekey; start it, then run `edgectl hub adopt`",
}


def check_keys(rows: FleetRows) -> Iterator[Problem]:
    """Yield the keys of operators and pipelines, which cannot sign after their expiry."""
    if trust := rows.ledger.trust:
        for operator in trust.operators:
            if problem := check_operator_key(operator.name, operator.expires_at - rows.trusted_now):
                yield problem
    for key in rows.ledger.restricted_keys.values():
        left = key.expires_at - rows.trusted_now
        if not key.is_removed and left <= WARNING_PERIOD:
            command = "deploy-key" if key.role == "deploy" else "operator"
            summary = f"{key.title} {_format_expiry(left)}"
            advice = f"edgectl {command} renew {key.name}, on the machine with the root key"
            yield Problem(Kind.KEY_EXPIRING, Subject(key.title), "warning", summary, advice)


def operator_subject(name: str) -> Subject:
    return Subject(f"operator {name}")


def check_operator_key(name: str, seconds_left: float) -> Problem | None:
    if seconds_left > WARNING_PERIOD:
        return None
    summary = f"the key of operator {name} {_format_expiry(seconds_left)}"
    advice = f"edgectl operator renew {name}, on the machine with the root key"
    return Problem(Kind.KEY_EXPIRING, operator_subject(name), "warning", summary, advice)


def check_credentials(rows: FleetRows) -> Iterator[Problem]:
    """Yield the certificates and links that an operator must renew, or that a device has not."""
    for credential in rows.credentials:
        lifetime = credential.expires_at - credential.issued_at
        left = credential.expires_at - rows.now
        if credential.kind == "device":
            device = rows.devices.get(credential.name)
            if device and device.approved and left < lifetime * WARNING_FRACTION:
                yield _overdue_renewal(device, left)
        elif credential.kind == "mqtt":
            if left < min(MQTT_WARNING_PERIOD, lifetime / 2):
                yield _expiring_credential(credential, left)
        elif left <= _warning_period(lifetime):
            yield _expiring_credential(credential, left)


def _overdue_renewal(device: NodeRow, left: float) -> Problem:
    return Problem(
        Kind.DEVICE_CERTIFICATE_EXPIRING,
        device_subject(device),
        "warning",
        f"the certificate of {device.name} {_format_expiry(left)}: not renewed",
        f"on {device.name}: edge-node status, then journalctl -u edge-node",
        can_start_alert=device.reporting,  # it renews when it is back
    )


def _expiring_credential(credential: Credential, left: float) -> Problem:
    name = credential.name
    if credential.kind == "server":
        subject = name
        title = f"the certificate of the {name}"
        advice = SERVER_CERTIFICATE_ADVICE[name]
    elif credential.kind == "mqtt":
        subject = f"dashboard {name}"
        title = f"the MQTT certificate of {name}"
        advice = f"edgectl mqtt certificate {name}, or if unused: edgectl mqtt revoke {name}"
    else:
        subject = LINK_PREFIX + name
        title = f"dashboard link {name}"
        site = f" --site {credential.site}" if credential.site else ""
        create = f"edgectl dashboard --{credential.kind}{site} --name {name}"
        advice = f"edgectl dashboard revoke {name}, then if still needed: {create}"
    summary = f"{title} {_format_expiry(left)}"
    return Problem(Kind.CREDENTIAL_EXPIRING, Subject(subject), "warning", summary, advice)


def check_join_tokens(rows: FleetRows) -> Iterator[Problem]:
    """Yield a problem for each long-lived join token that expires with uses left.

    Firmware images contain such tokens. The problem ends when a newer token is created for the
    site, because revoking the old one would also revoke its devices. A token that has expired
    without ever being used is not reported.
    """
    ledger = rows.ledger
    if not ledger.counts_uses:  # only the hub sees every use
        return
    by_site: dict[str, list[Voucher]] = {}
    for _, token in sorted(ledger.vouchers.items()):
        if token.id not in ledger.closed and not token.replaces:
            by_site.setdefault(token.site, []).append(token)
    for site, tokens in by_site.items():
        last_issued_at = max(each.issued_at for each in tokens)
        for token in tokens:
            is_expired = token.closes_at <= rows.now
            if is_expired and not ledger.uses.get(token.id):
                continue
            is_long_lived = token.closes_at > token.issued_at + SHORT_LIFETIME_MAX
            has_uses = len(ledger.uses.get(token.id, ())) < token.uses
            warn_at = token.closes_at - _warning_period(token.closes_at - token.issued_at)
            if is_long_lived and has_uses and last_issued_at < warn_at <= rows.now:
                expiry = _format_expiry(token.closes_at - rows.now)
                yield Problem(
                    Kind.JOIN_TOKEN_EXPIRED if is_expired else Kind.JOIN_TOKEN_EXPIRING,
                    Subject(TOKEN_PREFIX + token.id),
                    "warning",
                    f"join token {token.id} of site {site} {expiry}",
                    f"edgectl token create --site {site} --uses N --expires DURATION, then "
                    "update unused images and join files; if there are none, pass --expires 1m",
                )


def is_reminder(alert: AlertRow) -> bool:
    """Return whether an alert is only about links and join tokens.

    They also expire in a healthy fleet, which scripts expect to pass `edgectl status`.
    """
    return (
        alert.kind == "certificate-ending"
        and len(alert.subjects) == alert.count > 0  # a long list of subjects is cut short
        and all(each.startswith((LINK_PREFIX, TOKEN_PREFIX)) for each in alert.subjects)
    )


def _warning_period(lifetime: float) -> float:
    return min(WARNING_PERIOD, lifetime * WARNING_FRACTION)


def _format_expiry(seconds_left: float) -> str:
    """Describe an expiry in whole days, so that an alert's text rarely changes."""
    if seconds_left <= 0:
        return "has expired"
    days = int(seconds_left // DAY)
    return f"expires in {days} days" if days > 1 else "expires within two days"
