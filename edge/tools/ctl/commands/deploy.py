"""`edgectl deploy` and `edgectl delete`.

Modules are imported just before they are needed, so that the deployment reaches the hub sooner.
"""

import os
from pathlib import Path

import click

from edge.tools.ctl import options
from edge.tools.ctl.commands.shared import input_files
from edge.tools.ctl.fleet import prefetch
from edge.tools.ctl.hub import paths
from edge.tools.ctl.options import (
    DURATION_PARAM,
    GlobalOptions,
    allow_unplaced_option,
    global_options,
    yes_option,
)
from edge.tools.ctl.output import terminal
lazy from edge.tools.ctl.apply import folder
lazy from edge.tools.ctl.commands.autodeploy import session
lazy from edge.tools.ctl.commands.shared import confirmation
lazy from edge.tools.ctl.compose.selection import ComposeOptions
lazy from edge.tools.ctl.deploy import pipeline, submission
lazy from edge.tools.ctl.deploy.loading import deployed_lookup, manifests
lazy from edge.tools.ctl.deploy.previews import network_policy
lazy from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
lazy from edge.tools.ctl.fleet import countersigning
lazy from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
lazy from edge.tools.ctl.output import tables
lazy from edge.tools.ctl.output.exits import not_found
lazy from edge.tools.ctl.rollout import drain_status, emergencies
lazy from edge.tools.ctl.waiting import watch


@click.command()
@input_files.file_argument
@click.option(
    "--timeout",
    type=DURATION_PARAM,
    help="How long to wait (default: 120s or more, or until a staged rollout ends).",
)
@options.note_option
@yes_option
@allow_unplaced_option
@options.leave_data_option
@click.option(
    "--watch",
    is_flag=True,
    help="Deploy again when files change, and print the logs, until Ctrl-C.",
)
@click.option(
    "--verbose", is_flag=True, help="Print build output, the whole plan and each replica's states."
)
@click.option(
    "--now",
    "is_now",
    is_flag=True,
    help="Ignore update windows and busy replicas, also for a revision that already waits.",
)
@options.as_written_option
@options.scope_options
@options.compose_options
@global_options
def deploy(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    *,
    file: Path | None,
    compose: ComposeOptions,
    scope: str | None,
    timeout: float | None,
    note: str,
    yes: bool,
    allow_unplaced: bool,
    leaves_data: bool,
    watch: bool,
    verbose: bool,
    is_now: bool,
) -> int:
    """Deploy FILE, and watch until every replica is healthy.

    FILE is a manifest or a Compose file. It defaults to tutti.toml or the Compose file
    in the current folder. Only without FILE and -f, compose.override.yaml and the
    COMPOSE_* variables are read too.

    Exit codes: 0 if all replicas are healthy, or a blue-green rollout is ready to
    promote; 6 if a replica failed or cannot be scheduled, or the rollout was rolled
    back or paused; 7 on timeout (the rollout continues); 8 if someone else deployed in
    the meantime.
    """
    given = compose
    verbose = verbose or opts.is_wide
    file, compose = input_files.choose(file, given)
    flags = {"is_yes": yes, "allow_unplaced": allow_unplaced, "is_verbose": verbose}
    if watch:
        if is_now or leaves_data:
            option = "--now" if is_now else "--leave-data"
            raise click.UsageError(f"{option} applies to one revision, so use it without --watch")
        if scope is not None:
            raise click.UsageError("hand the deployment over first, without --watch")
        if note:
            raise click.UsageError("--note describes one revision; omit it with --watch")
        if opts.is_json or str(file) == "-" or not hasattr(os, "fork"):
            raise click.UsageError("--watch needs a FILE, text output, and Linux or macOS")
        flags["discovers_files"] = compose.is_discovered
        options = given if compose.is_discovered else compose
        return session.watch(opts.context, file, options, timeout, **flags)
    flags |= {"is_now": is_now, "leaves_data": leaves_data}
    _deploy_once(opts, file, compose, timeout, scope=scope, note=note, **flags)
    return 0


def _check_deployable_alone(file: Path, fleet_name: str) -> None:
    if file.is_file() and file.with_name("fleet.toml").is_file():
        folder.check_file_deployable_alone(file, fleet_name)


def _deploy_once(  # noqa: PLR0913 - the options of `deploy`
    opts: GlobalOptions,
    file: Path,
    compose: ComposeOptions,
    timeout: float | None,
    *,
    scope: str | None,
    note: str,
    is_yes: bool,
    allow_unplaced: bool,
    is_verbose: bool,
    is_now: bool,
    leaves_data: bool,
) -> None:
    prefetched = prefetch.prefetch_deploy_requests(opts.context)
    with open_fleet(opts.context) as fleet:
        fleet.requested_scope = scope
        fleet.is_verbose = is_verbose
        fleet.prefetch_hub_responses(
            *paths.deploy_prefetch_paths(fleet.trusted_keys.version), prefetched=prefetched
        )
        _check_deployable_alone(file, fleet.context.fleet)
        draft = _prepare(fleet, file, compose, note, leaves_data=leaves_data, is_now=is_now)
        if draft.uploader and file.is_file() and file.with_name("images.lock").is_file():
            for warning in folder.bypassed_pin_warnings(file.parent, draft.deployment.workloads):
                terminal.print_message(warning)
        for line in draft.plan.secrets if is_verbose else draft.plan.brief_secrets:
            terminal.print_message(line)
        submission.check_schedulable(draft, allow_unplaced=allow_unplaced)
        if is_now:
            nodes = (each.node for each in draft.plan.changes)
            emergencies.require_support(fleet, draft.deployment, nodes)
            draft = pipeline.with_emergency_plan(draft)
        else:
            submission.check_can_wait_while_busy(draft)
        confirmation.confirm_data_location(
            draft, is_yes=is_yes, advice="choose a device with --on NODE"
        )
        confirmation.confirm_deploy(draft, is_yes=is_yes, is_wide=is_verbose)
        submission.sign_and_submit_deploy(fleet, draft)
        signed = draft.deployment
        if is_now:
            emergencies.free_revision(fleet, signed)
        status = submission.wait_for_deploy(
            fleet, draft, timeout, allow_unplaced=allow_unplaced, explained=draft.plan.unplaced
        )
    if opts.is_json:
        rows = [tables.replica_to_json(row) for row in status.replicas]
        opts.print_json({"name": signed.name, "version": signed.version, "replicas": rows})


def _prepare(
    fleet: Fleet, file: Path, compose: ComposeOptions, note: str, **flags: bool
) -> PreparedDeploy:
    parsed = manifests.load_manifest(file, deployed_lookup.with_lookup(fleet, compose))
    return confirmation.prepare_with_notices(fleet, parsed, compose, note=note, **flags)


@click.command()
@options.deployment_argument
@click.option("--timeout", type=DURATION_PARAM, default=120.0, help="How long to wait.")
@yes_option
@global_options
def delete(opts: GlobalOptions, name: str, *, timeout: float, yes: bool) -> None:
    """Delete deployment NAME, and watch until all its replicas are gone.

    On a terminal, it shows the effects and asks for confirmation first. A script needs --yes if a
    function may have queued messages. While a device still reports a deleted deployment, this signs
    the deletion again.
    """
    with open_fleet(opts.context) as fleet:
        deployments = fleet.snapshot.deployments()
        before = fleet.snapshot.newest_revision(name)
        if before is not None:
            effects = [
                *drain_status.describe_deletion(before, fleet.snapshot.replicas(name)),
                *network_policy.connections_lost_by_delete(deployments, name),
            ]
        elif countersigning.is_deletion_unfinished(fleet, name):
            effects = [f"{name} was deleted before, but a device still reports it"]
        else:
            raise not_found(f"there is no deployment {name!r}; see `edgectl get deployments`")
        for line in effects:
            terminal.print_message(f"  {line}")
        rows = fleet.snapshot.replicas(name)
        if before and (busy := drain_status.find_busy_functions(before, rows, fleet.now())):
            problem = f"cannot delete {name}: {', '.join(busy)} may have queued messages"
            refusal = f"{problem}; wait until `edgectl runs {name}` shows no new runs, or add --yes"
            terminal.require_confirmation(f"Delete {name}?", refusal, is_yes=yes)
        else:
            terminal.confirm_or_abort(f"Delete {name}?", is_yes=yes)
        tombstone = fleet.build_deployment_tombstone(name)
        fleet.submit(tombstone)
        watch.wait_for_deletion(fleet.hub, name, tombstone.version, timeout)
    terminal.print_message(f"{name}: deleted")
