"""`edgectl secret`: encrypts secrets locally, for only the devices that need them."""

import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from edge import files, rotation_status
from edge.ctl.fleet.fleet import Fleet, open_fleet
from edge.ctl.options import (
    COMPLETE_DEPLOYMENTS,
    DURATION_PARAM,
    GlobalOptions,
    global_options,
    yes_option,
)
from edge.ctl.output import terminal
from edge.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.ctl.rollout import current_revision
from edge.ctl.secrets import (
    approval_prompt,
    eligibility,
    login_recipients,
    recipients,
    registry_logins,
    removal,
    sealed,
)
from edge.ctl.secrets.distribution import SecretChanges, SecretDistributor
from edge.ctl.secrets.sealed import MAX_SECRET_BYTES, PlainSecret
from edge.ctl.waiting import watch
from edge.ctl.waiting.deploy import Rotation
from edge.documents import Deployment
from edge.errors import RequestError, StoreError, TrustError
from edge.registry import access
from edge.text_utils import closest_match, join_truncated

approve_option = click.option("--yes", is_flag=True, help="Approve new devices without asking.")


@click.group()
def secret() -> None:
    """Manage encrypted secrets."""


@secret.command("set")
@click.argument("name", metavar="DEPLOYMENT/NAME")
@click.option(
    "--from-file",
    "source",
    required=True,
    metavar="FILE|-",
    help="File that holds the secret's value, or - for stdin.",
)
@click.option("--wait", is_flag=True, help="Wait until the replicas are healthy with the value.")
@click.option("--timeout", type=DURATION_PARAM, help="How long to wait; implies --wait.")
@approve_option
@global_options
def set_secret(  # noqa: PLR0913 - one for each option
    opts: GlobalOptions, *, name: str, source: str, wait: bool, timeout: float | None, yes: bool
) -> None:
    """Create or update a secret.

    Running replicas get the new value in the background, within the limits of [rollout]. Those
    that have a secret in a variable restart. With --wait, exits with 6 if the value breaks a
    replica, and with 7 on a timeout.
    """
    owner, short = sealed.split_secret_name(name)
    content = sealed.check_secret_size(_content(source))
    with open_fleet(opts.context) as fleet:
        distributor = prepare_secret_encryption(fleet, prefix=f"{name}/", yes=yes)
        deployment = fleet.snapshot.deployment(owner)
        if deployment is not None:
            distributor.holders.prompt_for_recipients(deployment, (short,))
        scope = deployment.scope if deployment else fleet.local_operator.scope.name
        version = fleet.store.next_secret_version(name)
        value = PlainSecret(
            fleet=fleet.context.fleet, name=name, version=version, content=content, scope=scope
        )
        result = distributor.seal_new_value(value, deployment, short)
        replicas = fleet.snapshot.replicas(owner) if deployment else ()
        submit_secrets(fleet, result)
        uses = recipients.secret_names(deployment) if deployment else ()
        if deployment is None:
            _require_not_running(fleet, owner)
            terminal.print_message(f"no deployment {owner!r} yet; devices get the secret on deploy")
        elif short not in uses:
            similar = closest_match(short, uses)
            hint = f"; did you mean {similar!r}?" if similar else ""
            terminal.print_message(f"deployment {owner!r} does not use {short!r} yet{hint}")
        if content.endswith(b"\n"):
            terminal.print_message("warning: the value ends with a newline, which is stored too")
        users = []
        if deployment is not None:
            users = rotation_status.replicas_using(deployment, short, replicas)
            for line in rotation_status.describe_effects(deployment, users):
                terminal.print_message(line)
        _require_delivered(result)
        wait = wait or timeout is not None
        if deployment is not None:
            _check_older_users(fleet, deployment, short, is_waiting=wait)
        if deployment and users and wait:
            _wait_for_rotation(fleet, deployment, {each.workload for each in users}, timeout)
        elif users:
            terminal.print_message(f"to wait for the result, run `edgectl rollout watch {owner}`")


def _check_older_users(fleet: Fleet, newest: Deployment, name: str, *, is_waiting: bool) -> None:
    """Report replicas that use a secret only in the rollback target, which rotations leave out.

    The hub could claim that any device still runs that revision, so it decides on no recipients.
    """
    replicas = fleet.snapshot.replicas(newest.name)
    rotated = rotation_status.replicas_using(newest, name, replicas)
    others = [row for row in replicas if 0 < row.wanted < newest.version and row not in rotated]
    if not others:
        return
    older = newest
    with suppress(RequestError, TrustError):  # `doctor` reports a revision that cannot be loaded
        older = current_revision.fetch_running(fleet, newest, others)[-1]
    if users := rotation_status.replicas_using(older, name, others):
        slots = join_truncated([row.slot for row in users])
        problem = (
            f"the secret is set, but {slots} of revision {older.version} may keep the old value"
        )
        advice = f"finish the rollout, or run `edgectl rollout undo {newest.name}`"
        if is_waiting:
            raise CommandExit(ExitCode.ROLLOUT_FAILED, f"{problem}; {advice}")
        terminal.print_message(f"warning: {problem}; {advice}")


def _unverified_deployments(fleet: Fleet) -> list[str]:
    """Return the deployments that run, but whose revisions this machine rejected."""
    rejected = (stream.partition("/") for stream in fleet.store.used_versions)
    names = {name for kind, _, name in rejected if kind == "deployment"}
    return sorted(e for e in names - fleet.ledger.deployments.keys() if fleet.snapshot.replicas(e))


def _require_not_running(fleet: Fleet, name: str) -> None:
    """Raise if a deployment runs, but this machine rejected its revision."""
    if name in _unverified_deployments(fleet):
        problem = f"{name} keeps the old value, because this machine cannot verify its revision"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; deploy {name} again to send the new one")


def _wait_for_rotation(
    fleet: Fleet, deployment: Deployment, workloads: set[str], timeout: float | None
) -> None:
    watch.wait_for_revision(fleet, [Rotation(deployment=deployment, workloads=workloads)], timeout)
    result = rotation_status.describe_success(deployment, workloads)
    terminal.print_message(f"{deployment.name}: {result}")


@secret.command()
@click.argument("deployment", default="", shell_complete=COMPLETE_DEPLOYMENTS)
@approve_option
@global_options
def sync(opts: GlobalOptions, deployment: str, *, yes: bool) -> None:
    """Approve new devices and send them the secrets that they lack.

    Without DEPLOYMENT, this covers every deployment that you have permission for. Exits with 1 if a
    device did not get a secret that it needs.
    """
    with open_fleet(opts.context) as fleet:
        prefix = f"{deployment}/" if deployment else ""
        distributor = prepare_secret_encryption(fleet, prefix=prefix, yes=yes)
        deployments = fleet.snapshot.deployments()
        if deployment and deployment not in deployments:
            raise not_found(f"there is no deployment {deployment!r}; see `edgectl get deployments`")
        unverified = [] if deployment else _unverified_deployments(fleet)
        for name in unverified:
            terminal.print_message(f"warning: skipped {name}: cannot verify it; deploy it again")
        selected = (deployments[deployment],) if deployment else fleet.permitted_deployments()
        parts = [] if deployment else [distributor.approve_pending_devices()]
        parts += [distributor.seal_for_deployment(each) for each in selected]
        registries = login_recipients.registry_login_prefixes(selected)
        registry_logins.fetch_logins(fleet, registries)
        for registry in registries:
            parts.append(registry_logins.share_registry_login(distributor, registry, selected))
        count = sum(submit_secrets(fleet, part) for part in parts)
        for name, why in distributor.holders.devices_ineligible_for_secrets().items():
            terminal.print_message(f"no secrets for {name}: {why}")
    _require_delivered(*parts)
    if not (count or unverified) and not any(part.missing for part in parts):
        terminal.print_message("every device has the secrets that it needs")


@secret.command()
@click.argument("name", metavar="DEPLOYMENT/NAME")
@yes_option
@global_options
def remove(opts: GlobalOptions, name: str, *, yes: bool) -> None:
    """Remove a secret's value from the hub and the devices.

    Exits with 1 if the deployment still uses the secret. A device that is offline loses its copy
    when it reconnects. On a terminal, this asks for confirmation first.
    """
    owner, _ = sealed.split_secret_name(name)
    with open_fleet(opts.context) as fleet:
        fleet.snapshot.trusted_keys()
        fleet.require_full_operator()
        fleet.snapshot.documents(f"deployment/{owner}", f"secret/{name}/", warn=False)
        holders = removal.devices_with_value(fleet, name)
        documents = removal.build_removals(fleet, name, is_on_device=bool(holders))
        if not documents:
            raise not_found(f"there is no secret {name!r}; see `edgectl secret list`")
        replicas = fleet.snapshot.replicas(owner)
        running = current_revision.fetch_all_running(fleet, replicas)
        removal.require_unused(fleet, name, replicas, [e[owner] for e in running if owner in e])
        terminal.confirm_or_abort(f"Permanently remove secret {name}?", is_yes=yes)
        fleet.submit(*documents)
    terminal.print_message(f"{name}: removed")
    if revoked := [row.name for row in holders if row.state == "revoked"]:
        terminal.print_message(
            f"warning: revoked devices keep the value: {join_truncated(revoked)}"
        )
    if offline := [row.name for row in holders if not row.reporting and row.name not in revoked]:
        problem = "offline devices keep the value until they reconnect"
        terminal.print_message(f"warning: {problem}: {join_truncated(offline)}")


@secret.command("list")
@global_options
def list_secrets(opts: GlobalOptions) -> None:
    """List secrets and the devices that have them; values are never shown."""
    with open_fleet(opts.context) as fleet:
        rows = _rows(fleet)
    lines = []
    for row in rows:
        version = str(row["version"] or "never set")
        is_used = "yes" if row["used"] else "no"
        lines.append((row["name"], version, ", ".join(row["nodes"]), is_used))
    opts.print_table(rows, ("NAME", "VERSION", "NODES", "USED"), lines)


def _content(source: str) -> bytes:
    """Read a secret's value from a file, or from stdin for ``-``.

    One byte more than the size limit is read, so that the caller can detect an oversized value.
    """
    if source == "-":
        return sys.stdin.buffer.read(MAX_SECRET_BYTES + 1)
    content = files.read(Path(source), at_most=MAX_SECRET_BYTES + 1)
    if content is None:
        raise StoreError(f"cannot read the secret: there is no file {source}")
    return content


def prepare_secret_encryption(fleet: Fleet, *, prefix: str, yes: bool) -> SecretDistributor:
    """Fetch the devices and secrets from the hub, and return an object that encrypts for them."""
    fleet.snapshot.secrets(prefix)
    fleet.snapshot.deployments()
    rows = fleet.snapshot.status()
    ask = approval_prompt.make_approval_prompt(fleet.ui, rows.nodes, is_yes=yes)
    return SecretDistributor(holders=eligibility.load_eligibility(fleet, rows, ask))


def _require_delivered(*parts: SecretChanges) -> None:
    """Raise if a device did not get a secret that it needs, and so still has any old value."""
    failures = {
        f"{node} did not get {name}: {why}"
        for part in parts
        for name, nodes in part.denied.items()
        for node, why in nodes.items()
    }
    if failures:
        details = join_truncated(sorted(failures), separator="; ")
        if any(part.has_device_awaiting_approval for part in parts):
            details += f"; {approval_prompt.APPROVE_DEVICES_HINT}"
        raise CommandExit(ExitCode.FAILURE, f"cannot deliver secrets to every device: {details}")


def submit_secrets(fleet: Fleet, result: SecretChanges) -> int:
    """Submit encrypted secrets to the hub and print notices; return how many were submitted."""
    if result.documents:
        fleet.submit(*result.documents)
    for note in result.notes:
        terminal.print_message(note)
    for name in result.missing:
        hint = f"secret {name} was never set; run `edgectl secret set {name} --from-file FILE`"
        terminal.print_message(hint)
    return len(result.documents)


def _rows(fleet: Fleet) -> list[dict[str, Any]]:
    """Return a row for each secret that is set or that a deployment uses."""
    ledger = fleet.snapshot.secrets()
    used = {
        f"{each.name}/{name}"
        for each in fleet.snapshot.deployments().values()
        for name in recipients.secret_names(each)
    }
    return [
        {
            "name": name,
            "version": sealed.newest_secret_version(ledger.secrets.get(name, {})),
            "nodes": sealed.devices_with_newest_version(ledger, name),
            "used": name in used,
        }
        for name in sorted(used | ledger.secrets.keys())
        if not access.is_login_secret_name(name)  # `edgectl registry list` has those
    ]
