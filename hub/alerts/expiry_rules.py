"""Alert rules for certificates, links and join tokens that an operator must renew.

Each alert stays on after the expiry, until its subject is renewed or withdrawn.
"""

from collections.abc import Iterator

from edge.documents import Voucher
from edge.health_rules import KEY_EXPIRY_WARNING_SECONDS, SHORT_LIFETIME_MAX, format_expiry
from edge.trust.device_rules import READ_ONLY_CLIENT_PREFIX
from edge.units import DAY
from hub.alerts.inputs import AlertInput
from hub.alerts.models import DetectedProblem
from hub.keys import links, viewers

MQTT_CERT_WARNING_PERIOD = 14 * DAY
WARNING_FRACTION = 0.25
"""The largest part of a lifetime with an alert. ACME clients renew when a third is left."""
SERVER_CERTIFICATE_ADVICE = {
    "external broker": "on the hub: edge-hub broker FOLDER; restart the broker with the new files",
    "shared dashboard": "renew it, then on the hub: edge-hub certificate CHAIN KEY",
    "fleet CA": "set up a hub with a new CA, and enrol the devices there",
}


def check_server_certificates(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield the expiring server and CA certificates that the hub cannot renew by itself."""
    for owner, (not_before, not_after) in sorted(snapshot.server_certificates.items()):
        if snapshot.now >= _warning_start(not_before, not_after):
            expiry = format_expiry(not_after - snapshot.now)
            yield DetectedProblem(
                kind="certificate-ending",
                subject=owner,
                text=f"the certificate of the {owner} {expiry}",
                advice=SERVER_CERTIFICATE_ADVICE[owner],
            )


def check_mqtt_certificates(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield the read-only MQTT clients whose newest certificate expires."""
    for newest in viewers.newest_read_only_certificates(snapshot.view.issued):
        left = newest.not_after - snapshot.now
        if left < min(MQTT_CERT_WARNING_PERIOD, (newest.not_after - newest.issued_at) / 2):
            name = newest.subject.removeprefix(READ_ONLY_CLIENT_PREFIX)
            yield DetectedProblem(
                kind="certificate-ending",
                subject=f"dashboard {name}",
                text=f"the MQTT certificate of {name} {format_expiry(left)}",
                advice=f"edgectl mqtt certificate {name}, or if unused: edgectl mqtt revoke {name}",
            )


def check_share_links(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield the long-lived dashboard links that expire."""
    for link in links.retained_share_links(
        snapshot.share_links, snapshot.view.ledger, snapshot.now
    ):
        if link.is_long_lived and snapshot.now >= _warning_start(link.made_at, link.ends_at):
            option = "--wall" if link.shows == "wall" else "--phone"
            create = f"edgectl dashboard {option} --name {link.name}"
            yield DetectedProblem(
                kind="certificate-ending",
                subject=f"link {link.name}",
                text=f"dashboard link {link.name} {format_expiry(link.ends_at - snapshot.now)}",
                advice=f"edgectl dashboard revoke {link.name}, then if still needed: {create}",
            )


def check_join_tokens(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield the long-lived join tokens that expire with uses left, such as those in images.

    Revoking a token also revokes its devices, so a newer token ends the alert too.
    """
    ledger = snapshot.view.ledger
    by_site: dict[str, list[Voucher]] = {}
    for _, token in sorted(ledger.vouchers.items()):
        if token.id not in ledger.closed and not token.replaces:
            by_site.setdefault(token.site, []).append(token)
    for site, tokens in by_site.items():
        last_issued_at = max(each.issued_at for each in tokens)
        for token in tokens:
            is_long_lived = token.closes_at > token.issued_at + SHORT_LIFETIME_MAX
            has_uses = len(ledger.uses.get(token.id, ())) < token.uses
            warn_at = _warning_start(token.issued_at, token.closes_at)
            if is_long_lived and has_uses and last_issued_at < warn_at <= snapshot.now:
                expiry = format_expiry(token.closes_at - snapshot.now)
                yield DetectedProblem(
                    kind="certificate-ending",
                    subject=f"token {token.id}",
                    text=f"join token {token.id} of site {site} {expiry}",
                    advice=f"edgectl token create --site {site} --uses N --expires DURATION, then "
                    "update unused images and join files; if there are none, pass --expires 1m",
                )


def _warning_start(issued_at: float, expires_at: float) -> float:
    return expires_at - min(KEY_EXPIRY_WARNING_SECONDS, (expires_at - issued_at) * WARNING_FRACTION)
