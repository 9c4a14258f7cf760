"""`edgectl secret`: encrypts secrets locally, for only the devices that need them."""

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

import click

from edge.api.nodes import ReplicaRow
from edge.documents import Deployment, Secret, SiteRecord
from edge.names import deployment_of
from edge.placement import backups
from edge.registry import access
from edge.secrets import secret_values
from edge.status import rotation_status
from edge.tools.ctl.actions import secrets as secret_actions
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.options import (
    COMPLETE_DEPLOYMENTS,
    DURATION_PARAM,
    GlobalOptions,
    global_options,
    yes_option,
)
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.rollout import current_revision, emergencies, old_revisions
from edge.tools.ctl.secrets import (
    approval_prompt,
    distribution,
    eligibility,
    export,
    job_warnings,
    new_values,
    recipients,
    removal,
    sealed,
    sharing,
    targets,
    value_sources,
)
from edge.tools.ctl.secrets.distribution import SecretChanges, SecretDistributor
from edge.tools.ctl.secrets.sealed import PlainSecret
from edge.tools.ctl.secrets.targets import ValueSelector
from edge.tools.ctl.waiting import repository_check, watch
from edge.tools.ctl.waiting.deploy import Rotation
from edge.tools.ctl.waiting.rotation_failover import RotationFailover
from edge.util.text_utils import closest_match, join_truncated, pluralise

TYPO_SIMILARITY = 0.85
"""High enough that db-password does not pass for a misspelt api-password."""

# Scripts written for release 0.6.0 pass it to commands whose only question is the approval.
ignored_yes_option = click.option("--yes", is_flag=True, hidden=True, expose_value=False)
site_option = click.option(
    "--site",
    "sites",
    multiple=True,
    metavar="PATTERN",
    help="Select the values of these sites, such as shop-7 or 'shop-*'; repeatable.",
)
node_option = click.option(
    "--node",
    "nodes",
    multiple=True,
    metavar="PATTERN",
    help="Select the values of these devices; repeatable.",
)


@click.group()
def secret() -> None:
    """Manage encrypted secrets."""


@secret.command("set")
@click.argument("name", metavar="DEPLOYMENT/NAME")
@click.option(
    "--from-file",
    "source",
    metavar="FILE|-",
    help="File that holds the secret's value, or - for stdin.",
)
@click.option(
    "--from-folder",
    "folder",
    type=click.Path(path_type=Path),
    metavar="FOLDER",
    help="Folder with a file for each site or device, named after it. Sets the changed values.",
)
@site_option
@node_option
@click.option("--now", "is_now", is_flag=True, help="Give the value to busy replicas too.")
@click.option("--wait", is_flag=True, help="Wait until the replicas are healthy with the value.")
@click.option("--timeout", type=DURATION_PARAM, help="How long to wait; implies --wait.")
@click.option(
    "--yes",
    is_flag=True,
    help="Replace a backup password without asking.",
)
@global_options
def set_secret(  # noqa: PLR0913 - one for each option
    opts: GlobalOptions,
    *,
    name: str,
    source: str | None,
    folder: Path | None,
    sites: tuple[str, ...],
    nodes: tuple[str, ...],
    is_now: bool,
    wait: bool,
    timeout: float | None,
    yes: bool,
) -> None:
    """Create or update a secret.

    Running replicas get the new value in the background, within the limits of [rollout]. Those
    that have a secret in a variable restart. With --wait, exits with 6 if the value breaks a
    replica, and with 7 on a timeout.
    """
    owner, _ = sealed.split_secret_name(name)
    selector = targets.parse_selector(name, sites, nodes)
    if (source is None) == (folder is None):
        raise click.UsageError("give either --from-file or --from-folder")
    content = b"" if source is None else value_sources.read_file(source)
    files = value_sources.read_folder(folder, terminal.print_message) if folder else {}
    is_waiting = wait or timeout is not None
    with open_fleet(opts.context) as fleet:
        distributor = prepare_secret_encryption(fleet, prefix=name)
        deployment = fleet.snapshot.deployment(owner)
        scope = deployment.scope if deployment else fleet.local_operator.scope.name
        if files:
            values = _values_from_files(distributor, selector, files, scope)
        else:
            names = _select_values(fleet, selector, is_waiting=is_waiting)
            contents = dict.fromkeys(names, content)
            values = new_values.next_versions(fleet, contents, scope)
        revision = fleet.snapshot.newest_revision(owner)
        if revision and name in backups.password_secrets(owner, revision.workloads):
            _confirm_new_passwords(distributor, values, is_yes=yes)
        if is_now and deployment:
            emergencies.require_support(fleet, deployment)
            if not rotation_status.rotation_progress(owner, fleet.snapshot.replicas(owner)).failed:
                values = [new_values.keep_if_unchanged(distributor, each) for each in values]
        result = distributor.seal_values(values, deployment)
        replicas = fleet.snapshot.replicas(owner) if deployment else ()
        secret_actions.submit_secrets(fleet, result)
        if is_now and deployment:
            emergencies.free_secrets(fleet, deployment, {e.name: e.version for e in values})
        _report_if_unused(fleet, values[0].name)
        _warn_about_content(content, len(values))
        if deployment is not None:
            flags = {"is_waiting": is_waiting, "is_now": is_now}
            users = _report_rotation(fleet, deployment, result, replicas, **flags)
            if users and is_waiting:
                _wait_for_rotation(fleet, deployment, result, users, timeout)
                summary = rotation_status.describe_success(deployment, users, replicas)
                terminal.print_message(f"{deployment.name}: {summary}")
                fleet.snapshot.refresh_rows()
            _warn_about_offline_recipients(fleet, values, result)
            for line in repository_check.check_repositories(
                fleet, deployment, deployment, replicas, result.documents
            ):
                terminal.print_message(line)


def _warn_about_content(content: bytes, count: int) -> None:
    if ending := value_sources.describe_line_ending(content):
        terminal.print_message(f"warning: {ending}")
    if oddity := value_sources.describe_oddity(content.rstrip(b"\r\n")):
        terminal.print_message(f"warning: {oddity}")
    if content and count > 1:
        terminal.print_message(f"warning: all {count} values are the same")


def _confirm_new_passwords(
    distributor: SecretDistributor, values: Iterable[PlainSecret], *, is_yes: bool
) -> None:
    if names := [each.name for each in values if new_values.replaces_value(distributor, each)]:
        title = targets.describe_values(names)
        change = f"this replaces the backup password {title}"
        terminal.print_message(f"warning: {change}, {backups.OLD_PASSWORD_WARNING}")
        refusal = f"cannot replace {title} without confirmation: add --yes"
        terminal.require_confirmation("Replace it?", refusal, is_yes=is_yes)


@secret.command("export")
@click.argument("name", metavar="DEPLOYMENT/NAME")
@click.argument("folder", type=click.Path(path_type=Path))
@site_option
@node_option
@global_options
def export_secret(
    opts: GlobalOptions, name: str, folder: Path, *, sites: tuple[str, ...], nodes: tuple[str, ...]
) -> None:
    """Write a secret's values to files, such as backup passwords for safe keeping.

    FOLDER gets an unencrypted file for each site or device, or one with the secret's name. The
    audit log records each value's export. A file with another value is never replaced.
    """
    owner, _ = sealed.split_secret_name(name)
    selector = targets.parse_selector(name, sites, nodes)
    with open_fleet(opts.context) as fleet:
        fleet.snapshot.trusted_keys()
        fleet.require_full_operator()
        distributor = prepare_secret_encryption(fleet, prefix=name)
        deployment = fleet.snapshot.deployment(owner)
        scope = deployment.scope if deployment else fleet.local_operator.scope.name
        values = [distributor.decrypt_value(e, scope) for e in _select_stored(fleet, selector)]
        export.export_values(fleet, values, folder)
    terminal.print_message(f"{name}: exported {pluralise(len(values), 'value')} to {folder}")


def _select_stored(fleet: Fleet, selector: ValueSelector) -> list[str]:
    """Return the names of a secret's stored values for the sites or devices in ``selector``.

    If it names none, return all of them. A site's value is included even if the site has no device
    left. Raises if a selected value does not exist.
    """
    name = selector.secret
    kinds = [selector.per] if selector.per else [_current_per(fleet, name), "site", "node", ""]
    groups = (sealed.stored_values(fleet.ledger, name, per) for per in kinds)
    stored = next(filter(None, groups), [])
    known = [secret_values.split_value_name(each)[2] for each in stored]
    names = stored if stored and not selector.per else selector.select(known)
    if absent := set(names).difference(stored):
        raise not_found(f"there is no secret {min(absent)!r}; see `edgectl secret list`")
    return names


@secret.command()
@click.argument("name", metavar="DEPLOYMENT/NAME")
@site_option
@node_option
@ignored_yes_option
@global_options
def generate(
    opts: GlobalOptions, *, name: str, sites: tuple[str, ...], nodes: tuple[str, ...]
) -> None:
    """Give a secret a random value wherever it has none.

    Each value has 32 hexadecimal digits and is not shown. Existing values are kept; replace one
    with `edgectl secret set`.
    """
    owner, _ = sealed.split_secret_name(name)
    selector = targets.parse_selector(name, sites, nodes)
    with open_fleet(opts.context) as fleet:
        distributor = prepare_secret_encryption(fleet, prefix=name)
        deployment = fleet.snapshot.deployment(owner)
        scope = deployment.scope if deployment else fleet.local_operator.scope.name
        names = _select_values(fleet, selector)
        count = len(new_values.generate_unset(fleet, names, scope))
        generated = pluralise(count, "value")
        terminal.print_message(f"{name}: generated {generated}, kept {len(names) - count}")
        # Kept values are delivered too, so that an interrupted command can be repeated.
        result = distributor.seal_stored_values(names, scope, deployment)
        secret_actions.submit_secrets(fleet, result)
        _report_if_unused(fleet, names[0])
    distribution.require_delivered(result)


def _current_per(fleet: Fleet, name: str) -> str:
    """Return a secret's ``per`` in the newest revision, or ""."""
    owner, short = sealed.split_secret_name(name)
    revision = fleet.snapshot.newest_revision(owner)
    return secret_values.declared_per(revision.workloads if revision else (), short)


def _select_values(fleet: Fleet, selector: ValueSelector, *, is_waiting: bool = False) -> list[str]:
    selector.require_per(_current_per(fleet, selector.secret))
    if not selector.per and fleet.snapshot.newest_revision(deployment_of(selector.secret)) is None:
        for per in secret_values.SEPARATORS:
            if sealed.stored_values(fleet.ledger, selector.secret, per):
                selector.require_per(per)
    known = _known_targets(fleet, selector.per)
    names = selector.select(known)
    if is_waiting:
        known = targets.enrolled_targets(fleet.snapshot.devices().values(), selector.per)
    for pattern in selector.patterns:
        if "*" not in pattern and pattern not in known:
            problem = f"there is no {targets.TARGET_NOUNS[selector.per]} {pattern!r} yet"
            hint = _suggestion(pattern, known)
            if selector.per == "site" and any(e.site == pattern for e in fleet.snapshot.nodes()):
                problem = f"all devices of site {pattern} are revoked"
                hint = "; a replacement gets the value"
            elif selector.per == "site" and pattern in fleet.snapshot.sites():
                problem = f"site {pattern} has no device yet"
                hint = ""
            if is_waiting:
                advice = hint or "; to set its value in advance, omit --wait and --timeout"
                raise CommandExit(ExitCode.NOT_FOUND, f"cannot wait: {problem}{advice}")
            terminal.print_message(f"warning: {problem}{hint}")
    return names


def _known_targets(fleet: Fleet, per: str) -> set[str]:
    """Return the devices or sites that a pattern can match, including sites without a device.

    A site that has only revoked devices counts only if it has a record. Otherwise its customer may
    have left, and its secrets were removed.
    """
    enrolled = targets.enrolled_targets(fleet.snapshot.devices().values(), per)
    if per != "site":
        return enrolled
    sites = fleet.snapshot.sites()
    once_enrolled = {row.site for row in fleet.snapshot.nodes()}
    recorded = sites.intersection(fleet.ledger.newest(SiteRecord))
    return enrolled | recorded | (sites - once_enrolled)


def _suggestion(word: str, known: Iterable[str]) -> str:
    similar = closest_match(word, known)
    return f"; did you mean {similar!r}?" if similar else ""


def _values_from_files(
    distributor: SecretDistributor, selector: ValueSelector, files: dict[str, bytes], scope: str
) -> list[PlainSecret]:
    fleet = distributor.holders.fleet
    per = _current_per(fleet, selector.secret)
    if not selector.per:
        kind = per or targets.infer_per(
            files, _known_targets(fleet, "site"), _known_targets(fleet, "node")
        )
        selector = ValueSelector(selector.secret, kind, ["*"])
    selector.require_per(per)
    known = _known_targets(fleet, selector.per)
    new = new_values.next_versions(fleet, targets.select_files(selector, files, known), scope)
    values = [new_values.keep_if_unchanged(distributor, value) for value in new]
    if unchanged := len(set(values) - set(new)):
        terminal.print_message(f"{selector.secret}: {pluralise(unchanged, 'value')} unchanged")
    return values


def _report_if_unused(fleet: Fleet, name: str) -> None:
    """Explain why no device gets a value yet."""
    full, per, _ = secret_values.split_value_name(name)
    owner, short = sealed.split_secret_name(full)
    deployment = fleet.snapshot.deployment(owner)
    if deployment is None:
        _require_not_running(fleet, owner)
        terminal.print_message(f"no deployment {owner!r} yet; devices get the secret on deploy")
    elif short not in (uses := recipients.secret_names(deployment)):
        similar = closest_match(short, uses, TYPO_SIMILARITY)
        hint = f" (if this is a typo: it uses {similar!r})" if similar else ""
        problem = f"deployment {owner!r} does not use {short!r} yet{hint}"
        terminal.print_message(f"{problem}; devices get it when you deploy a workload that does")
    elif per != _current_per(fleet, full):
        advice = f'deploy it with {short} = {{ per = "{per}" }} under [secret]'
        terminal.print_message(f"warning: {owner} still uses the fleet-wide value; {advice}")


def _report_rotation(  # noqa: PLR0913 - two are options of the command
    fleet: Fleet,
    deployment: Deployment,
    result: SecretChanges,
    replicas: Sequence[ReplicaRow],
    *,
    is_waiting: bool,
    is_now: bool,
) -> list[ReplicaRow]:
    """Print what the submitted values do to running replicas; return the replicas that use them."""
    own = sealed.OPERATOR_PREFIX + fleet.operator_public_key  # only a new version lacks this copy
    sent = {e.name for e in result.documents if isinstance(e, Secret) and e.recipient == own}
    affected = _replicas_using(fleet, deployment, sent, replicas)
    if is_now:
        waiting = (each for each in replicas if each.rotation == "waiting" and each not in affected)
        affected += _replicas_using(fleet, deployment, set(result.sealed), waiting)
    for line in rotation_status.describe_effects(deployment, affected, is_now=is_now):
        terminal.print_message(line)
    for name in sorted({secret_values.secret_of(each).partition("/")[2] for each in sent}):
        for line in rotation_status.login_warnings(deployment, name, affected):
            terminal.print_message(line)
    for line in job_warnings.stale_job_warnings(deployment, sent, replicas, _device_sites(fleet)):
        terminal.print_message(f"warning: {line}")
    distribution.require_delivered(result)
    names = set(result.sealed)  # with unchanged values, so that a repeated command checks them too
    _check_older_users(fleet, deployment, result, is_waiting=is_waiting)
    if affected and not is_waiting:
        command = f"edgectl rollout watch {deployment.name}"
        terminal.print_message(f"to wait for the result, run `{command}`")
    return _replicas_using(fleet, deployment, names, replicas)


def _replicas_using(
    fleet: Fleet, deployment: Deployment, names: set[str], replicas: Iterable[ReplicaRow]
) -> list[ReplicaRow]:
    return rotation_status.replicas_using_values(deployment, names, replicas, _device_sites(fleet))


def _device_sites(fleet: Fleet) -> dict[str, str]:
    return {node: device.site for node, device in fleet.snapshot.devices().items()}


def _check_older_users(
    fleet: Fleet, newest: Deployment, result: SecretChanges, *, is_waiting: bool
) -> None:
    """Warn of replicas that may keep a secret's old value because they run an older revision.

    The new value is encrypted only for the devices that need it in the newest revision. It is not
    sent to the others, because the hub could falsely claim that any device still runs the old
    revision. With ``is_waiting``, this raises instead of warning.
    """
    names = set(result.sealed)
    recipients = {node for each in result.sealed.values() for node in each}
    replicas = fleet.snapshot.replicas(newest.name)
    users = _replicas_using(fleet, newest, names, replicas)
    rotated = {(each.slot, each.node) for each in users if each.node in recipients}
    outdated = (row for row in replicas if 0 < row.wanted < newest.version)
    others = [row for row in outdated if (row.slot, row.node) not in rotated]
    if not others:
        return
    stale: list[str] = []
    # The history ends at a revision that cannot be loaded, which `doctor` reports.
    for older in old_revisions.fetch_history(fleet, newest.name, fleet.hub.revisions(newest.name)):
        rows = [row for row in others if row.wanted == older.version]
        users = _replicas_using(fleet, older, names, rows)
        stale += (f"{row.slot} of revision {older.version}" for row in users)
        if all(row.wanted >= older.version for row in others):
            break
    if stale:
        problem = f"the secret is set, but {join_truncated(stale)} may keep the old value"
        advice = f"finish the rollout, or run `edgectl rollout undo {newest.name}`"
        if is_waiting:
            raise CommandExit(ExitCode.ROLLOUT_FAILED, f"{problem}; {advice}")
        terminal.print_message(f"warning: {problem}; {advice}")


def _require_not_running(fleet: Fleet, name: str) -> None:
    """Raise if a deployment runs, but this machine rejected its revision."""
    if name in secret_actions.unverified_deployments(fleet):
        problem = f"{name} keeps the old value, because this machine cannot verify its revision"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; deploy {name} again to send the new one")


def _wait_for_rotation(
    fleet: Fleet,
    deployment: Deployment,
    result: SecretChanges,
    users: Sequence[ReplicaRow],
    timeout: float | None,
) -> None:
    workloads = {row.workload for row in users}
    slots = {row.slot for row in users}
    online = {row.name for row in fleet.snapshot.nodes() if row.is_online}
    has_standby = any(online & nodes for nodes in result.sealed.values())
    takeover = RotationFailover(deployment=deployment, slots=slots, has_standby=has_standby)
    rotation = Rotation(deployment=deployment, workloads=workloads, slots=slots)
    watch.wait_for_revision(fleet, [takeover, rotation], timeout)


def _warn_about_offline_recipients(
    fleet: Fleet, values: Iterable[PlainSecret], result: SecretChanges
) -> None:
    """Warn of the offline devices that have not confirmed a secret's new value.

    A rotation does not wait for standbys, which can take over with the value that they have.
    """
    offline = {row.name: row for row in fleet.snapshot.nodes() if not row.is_online}
    unconfirmed = set()
    for value in (each for each in values if each.version > 1):
        for node in result.sealed[value.name].intersection(offline):
            row = offline[node]
            if row.held.get(f"secret/{value.name}/{row.id}", 0) < value.version:
                unconfirmed.add(node)
    if names := join_truncated(sorted(unconfirmed)):
        problem = f"offline devices have not confirmed the new value: {names}"
        advice = "keep the old value valid until they reconnect, because they may still use it"
        terminal.print_message(f"warning: {problem}; {advice}")


@secret.command()
@click.argument("deployment", default="", shell_complete=COMPLETE_DEPLOYMENTS)
@ignored_yes_option
@global_options
def sync(opts: GlobalOptions, deployment: str) -> None:
    """Send devices and operators the secrets that they lack.

    On a terminal, this offers to approve new devices. A script runs `edgectl node approve` first.

    Without DEPLOYMENT, this covers every deployment that you have permission for. Exits with 1 if a
    device did not get a secret that it needs, or if a secret in use can no longer be read.
    """
    with open_fleet(opts.context) as fleet:
        prefix = f"{deployment}/" if deployment else ""
        # First, or a value that is set meanwhile would seem to be lost.
        values = sharing.fetch_values(fleet, prefix=prefix)
        distributor = prepare_secret_encryption(fleet, prefix=prefix)
        sharing.share_secrets(fleet, values=values)
        parts, unverified = secret_actions.sync_secrets(distributor, deployment)
        for name, why in distributor.holders.devices_ineligible_for_secrets().items():
            terminal.print_message(f"no secrets for {name}: {why}")
        for line in targets.describe_moved_holders(fleet.ledger, distributor.holders.members):
            terminal.print_message(line)
        secret_actions.require_readable(fleet, values)
    distribution.require_delivered(*parts)
    if not unverified and not any(part.documents or part.missing for part in parts):
        terminal.print_message("every device has the secrets that it needs")


@secret.command()
@click.argument("name", metavar="DEPLOYMENT/NAME")
@site_option
@node_option
@yes_option
@global_options
def remove(
    opts: GlobalOptions, name: str, *, sites: tuple[str, ...], nodes: tuple[str, ...], yes: bool
) -> None:
    """Remove a secret's value from the hub and the devices.

    Exits with 1 if the deployment still uses the secret. A device that is offline loses its copy
    when it reconnects. On a terminal, this asks for confirmation first.
    """
    owner, _ = sealed.split_secret_name(name)
    selector = targets.parse_selector(name, sites, nodes)
    with open_fleet(opts.context) as fleet:
        fleet.snapshot.trusted_keys()
        fleet.require_full_operator()
        fleet.snapshot.documents(f"deployment/{owner}", f"secret/{name}", warn=False)
        on_devices = removal.devices_with_values(fleet)
        remaining = removal.remaining_values(fleet, name, on_devices)
        groups = secret_values.group_by_secret(remaining)
        stored = groups.get((name, selector.per), ())
        names = selector.select([secret_values.split_value_name(each)[2] for each in stored])
        documents = removal.build_removals(fleet, remaining.intersection(names))
        others = [per for _, per in groups if per and not selector.per]
        hint = "".join(f"; to remove its values per {per}, add --{per} '*'" for per in others)
        if absent := set(names) - {each.name for each in documents}:
            raise not_found(f"there is no secret {min(absent)!r}; see `edgectl secret list`{hint}")
        title = targets.describe_values(names)
        replicas = fleet.snapshot.replicas(owner)
        running = current_revision.fetch_all_running(fleet, replicas)
        removal.require_unused(fleet, names, replicas, [e[owner] for e in running if owner in e])
        refusal = f"cannot remove secret {title}: confirm with --yes"
        terminal.require_confirmation(f"Permanently remove secret {title}?", refusal, is_yes=yes)
        fleet.submit(*documents)
    terminal.print_message(f"{title}: removed{hint}")
    holders = [row for each in names for row in on_devices.get(each, ())]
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
    """List secrets, without values, and the devices that they are encrypted for."""
    with open_fleet(opts.context) as fleet:
        rows = _rows(fleet)
        unset = {row["name"] for row in rows if not row["version"]}
        on_devices = unset.intersection(removal.devices_with_values(fleet) if unset else ())
    lines = []
    for row in rows:
        missing = "only on devices" if row["name"] in on_devices else "never set"
        version = str(row["version"] or missing)
        is_used = "yes" if row["used"] else "no"
        lines.append((row["name"], version, ", ".join(row["nodes"]), is_used))
    opts.print_table(rows, ("NAME", "VERSION", "NODES", "USED"), lines)
    if needed := [row["name"] for row in rows if row["used"] and row["name"] in on_devices]:
        problem = f"the hub has no valid operator's copy of {join_truncated(needed)}"
        advice = "before another device needs a value, set it again with `edgectl secret set`"
        terminal.print_message(f"warning: {problem}; {advice}")


def prepare_secret_encryption(fleet: Fleet, *, prefix: str) -> SecretDistributor:
    """Fetch the devices and secrets from the hub, and return an object that encrypts for them."""
    fleet.snapshot.secrets(prefix)
    fleet.snapshot.deployments()
    rows = fleet.snapshot.status()
    ask = approval_prompt.make_approval_prompt(fleet.ui, rows.nodes)
    return SecretDistributor(holders=eligibility.load_eligibility(fleet, rows, ask))


def _rows(fleet: Fleet) -> list[dict[str, Any]]:
    """Return a row for each secret that is set or that a deployment uses."""
    ledger = fleet.snapshot.secrets()
    devices = fleet.snapshot.devices().values()
    deployments = fleet.snapshot.deployments().values()
    used = {name for each in deployments for name in recipients.usable_values(each, devices)}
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
