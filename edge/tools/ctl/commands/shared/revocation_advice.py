"""Lists the secrets to rotate and the voters to replace after devices are revoked."""

from collections.abc import Collection

from edge.documents import Secret
from edge.encryption.labels import is_encrypted
from edge.health import backups
from edge.names import UNLOCK_NEIGHBOUR_LABEL
from edge.registry import access, error_responses
from edge.secrets import secret_values
from edge.tools.ctl.failover import voter_status
from edge.tools.ctl.fleet import data_loss
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES
from edge.tools.ctl.output import terminal
from edge.tools.ctl.secrets import registry_logins
from edge.util.text_utils import join_truncated


def print_data_loss(fleet: Fleet, devices: Collection[str]) -> bool:
    """List the data on the devices with these IDs, and return whether they may have any."""
    rows = {row.id: row for row in fleet.snapshot.nodes()}
    remaining = [row for row in rows.values() if row.id not in devices]
    has_data = False
    for device in devices:
        if (row := rows.get(device)) is None:
            terminal.print_message(f"warning: the hub does not list {device}, or its data")
            continue
        lines = list(data_loss.describe_data_loss(row, remaining, fleet.snapshot.deployments()))
        data = "its last report lists this data:" if lines else "its last report lists no data"
        terminal.print_message(f"{row.name} ({row.id}) at {row.site} is {row.state}; {data}")
        for line in lines:
            terminal.print_message(f"  {line}")
        if row.is_locked:
            advice = f"if it is in place, `edgectl node unlock {row.name}` brings it back"
            terminal.print_message(
                f"warning: {row.name} is only locked, and has all its data; {advice}"
            )
        for replica in (each for each in fleet.snapshot.replicas() if each.node == row.name):
            if state := backups.describe_backups(replica, fleet.now()):
                terminal.print_message(f"  {replica.slot}: {state}")
        has_data |= bool(lines)
    return has_data


def fetch_advice_input(fleet: Fleet) -> None:
    """Fetch the documents for `print_revocation_advice`; call this before the revocation."""
    fleet.snapshot.documents(*DEVICE_DOCUMENT_PREFIXES, "secret/", "voters/", warn=False)


def print_revocation_advice(fleet: Fleet, devices: set[str]) -> None:
    print_rotation_advice(fleet, devices)
    for site, document in sorted(fleet.ledger.voters.items()):
        if not devices.isdisjoint(document.voters):
            status = voter_status.site_voter_status(fleet.ledger, site)
            quorum = voter_status.describe_quorum(status)
            terminal.print_message(f"warning: site {site} has lost a voter; {quorum}")
            for line in voter_status.replacement_advice(status):
                terminal.print_message(line)


def print_rotation_advice(fleet: Fleet, devices: set[str]) -> None:
    """Print which of the fetched secrets and registry logins revoked devices can still read."""
    _warn_of_offline_unlockers(fleet, devices)
    names = {name for name, copies in fleet.ledger.secrets.items() if devices & copies.keys()}
    for rejection in fleet.snapshot.rejected.values():  # such as a removed operator's
        copy = rejection.document
        if isinstance(copy, Secret) and copy.recipient in devices and not copy.is_removed:
            names.add(copy.name)
    held = sorted(names)
    subject = "the revoked device" if len(devices) == 1 else "the revoked devices"
    condition = _describe_exposure(fleet, devices)
    if secrets := [name for name in held if not access.is_login_secret_name(name)]:
        advice = f"{condition}rotate these secrets"
        terminal.print_message(f"{subject} held {', '.join(secrets)}: {advice}")
        if _has_stored_data(fleet, secrets):
            terminal.print_message(
                "warning: if the data itself stores a password, as a database does, rotate it only"
                " after the replacement has restored that data; change it in the database first"
            )
    passwords = {
        f"{deployment.name}/{workload.backup.password_secret}"
        for deployment in fleet.ledger.deployments.values()
        for workload in deployment.workloads
        if workload.backup
    }
    if not passwords.isdisjoint(map(secret_values.secret_of, secrets)):
        terminal.print_message(
            "warning: run `restic key add` before you change a backup's password,"
            " or it cannot be restored"
        )
    for registry in registry_logins.registries_in_secrets(fleet, held):
        command = error_responses.login_command(registry)
        advice = f"{condition}change the password at the registry, then {command}"
        terminal.print_message(f"{subject} held the login for {registry}: {advice}")


def _has_stored_data(fleet: Fleet, secrets: Collection[str]) -> bool:
    """Return whether a deployment of these secrets has a volume, which may store a password."""
    deployments = (fleet.ledger.deployments.get(name.partition("/")[0]) for name in secrets)
    return any(workload.volumes for each in deployments if each for workload in each.workloads)


def _warn_of_offline_unlockers(fleet: Fleet, devices: set[str]) -> None:
    """Name the neighbours that still unlock a revoked device, because they cannot be notified."""
    ledger = fleet.ledger
    sites = {ledger.site_of(each) for each in devices if is_encrypted(ledger.labels_of(each))}
    neighbours = (e for e in fleet.snapshot.nodes() if e.site in sites and e.id not in devices)
    if offline := [e.name for e in neighbours if not e.reporting and e.state != "revoked"]:
        terminal.print_message(
            f"warning: the revocation has not reached {join_truncated(offline)}, which can still"
            " unlock a revoked device on the site's LAN; `edgectl events` shows such an unlock"
            " once the hub is reachable again"
        )


def _describe_exposure(fleet: Fleet, devices: set[str]) -> str:
    """Return when a thief can read the secrets of encrypted devices, or "" if any is plain."""
    labels = [fleet.ledger.labels_of(each) for each in devices]
    if not all(map(is_encrypted, labels)):
        return ""
    cases = "was taken while running, or was unlocked after the theft (see `edgectl events`)"
    if any(UNLOCK_NEIGHBOUR_LABEL in each for each in labels):
        cases = f"was stolen with a device that it boots offline with, {cases}"
    return f"its disk is encrypted; if it {cases}, "
