"""`edgectl plan` and `edgectl diff`: preview a deploy without signing anything."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import click

from edge.compose.picking import Picked
from edge.ctl.fleet.fleet import Fleet, open_fleet
from edge.ctl.hub import paths
from edge.ctl.options import Chosen, picked, shared
from edge.ctl.output import terminal
from edge.ctl.output.exits import Ended, Exit
from edge.errors import EdgeError

if TYPE_CHECKING:
    from edge.ctl.deploy.drafting import Draft
    from edge.ctl.deploy.plan import Plan

CHANGES = 2
"""The exit code with ``--exit-code`` when a deploy would change something."""
FILE = click.argument("file", type=click.Path(path_type=Path))
EXIT_CODE = click.option(
    "--exit-code",
    "is_test",
    is_flag=True,
    help="Exit with 0 for no changes, 2 for changes, 1 for an error.",
)


@click.command()
@FILE
@EXIT_CODE
@picked
@shared
def plan(chosen: Chosen, file: Path, *, picked: Picked, is_test: bool) -> None:
    """Show what deploying FILE would change, and any problems.

    If FILE is a folder, show the plan for each manifest that `edgectl apply` would
    deploy.
    """
    with tested(is_test=is_test), open_fleet(chosen.context) as opened:
        from edge.ctl.deploy import data_warnings, manifests, plan_text

        drafts, settings = _plan_drafts(opened, file, picked)
        plans = [manifests.priced(opened, each) for each in drafts]
    as_data, as_text = plan_text.plan_json, plan_text.plan
    _show(chosen, file, [as_data(e) if chosen.is_json else as_text(e) for e in plans])
    for draft in drafts:
        if warning := data_warnings.replaced_project(draft.before, draft.deployment):
            terminal.tell(warning)
    _finish(chosen, plans, settings, is_test=is_test)


@click.command()
@FILE
@EXIT_CODE
@picked
@shared
def diff(chosen: Chosen, file: Path, *, picked: Picked, is_test: bool) -> None:
    """Show the fields in which FILE, or a folder, differs from what is deployed."""
    with tested(is_test=is_test), open_fleet(chosen.context) as opened:
        from edge.ctl.deploy import plan_text

        drafts, settings = _plan_drafts(opened, file, picked)
        plans = [each.plan for each in drafts]
    as_data, as_text = plan_text.diff_json, plan_text.diff
    _show(chosen, file, [as_data(e) if chosen.is_json else as_text(e) for e in plans])
    _finish(chosen, plans, settings, is_test=is_test)


def _plan_drafts(
    opened: Fleet, file: Path, picked: Picked
) -> "tuple[Sequence[Draft], Sequence[str]]":
    """Return the drafts for a manifest or folder, and its other changes as text."""
    opened.ask_ahead(*paths.planning(opened.trust.version))
    if file.is_dir():
        from edge.ctl.apply import applying, folder

        manifest_folder = folder.read(file)
        change = applying.compare(opened, manifest_folder, is_dry=True)
        if why := applying.foreign(change, manifest_folder):
            terminal.tell(why)
        rows = applying.settings(change)
        settings = [f"{name}: {what} {how}" for name, what, how in rows]
        return change.drafts, [*settings, *_secret_changes(change.drafts)]
    from edge.ctl.deploy import manifests

    drafts = (manifests.drafted(opened, file, picked, is_dry=True),)
    return drafts, _secret_changes(drafts)


def _secret_changes(drafts: "Sequence[Draft]") -> list[str]:
    return [f"secret/{name}: new value" for e in drafts for name in e.changed_secrets]


def _finish(
    chosen: Chosen, plans: "Sequence[Plan]", settings: Sequence[str], *, is_test: bool
) -> None:
    """Print the changes outside deployments, then apply ``--exit-code``."""
    emit = terminal.tell if chosen.is_json else terminal.show
    for line in settings:
        emit(line)
    ended(is_test=is_test, is_changed=bool(settings) or any(map(_is_changed, plans)))


def _is_changed(plan: "Plan") -> bool:
    return plan.is_new_version or bool(plan.voters)


def _show(chosen: Chosen, file: Path, results: Sequence[object]) -> None:
    """Print the result for one manifest, or the results for a folder."""
    if chosen.is_json:
        terminal.show(chosen.data(results if file.is_dir() else results[0]))
    else:
        terminal.show("\n".join(map(str, results)))


@contextmanager
def tested(*, is_test: bool) -> Iterator[None]:
    """With ``--exit-code``, make every error exit with 1, so 2 only means changes."""
    try:
        yield
    except EdgeError as error:
        if is_test:
            raise Ended(Exit.FAILURE, str(error)) from error
        raise


def ended(*, is_test: bool, is_changed: bool) -> None:
    """With ``--exit-code``, exit with `EXIT_HAS_CHANGES` if there are changes."""
    if is_test and is_changed:
        click.get_current_context().exit(CHANGES)
