"""Compares a folder of manifests with the fleet, submits the changes, watches them.

Everything is read and planned before anything is signed, and all documents are
submitted together, so one invalid file changes nothing. If the hub rejects a document
because another operator was faster, the run stops there; the next `apply` does the
rest.
"""

import sys
from collections.abc import Sequence

import click
from msgspec import Struct
from msgspec.structs import replace

from edge.compose.service import words
from edge.ctl.apply import electing, fleet_file
from edge.ctl.apply.electing import Election
from edge.ctl.apply.folder import Folder
from edge.ctl.deploy import drafting, images, manifests, watch
from edge.ctl.deploy.drafting import Draft
from edge.ctl.failover import ballot
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.output import tables, terminal
from edge.ctl.output.exits import Ended, Exit
from edge.ctl.secrets import newcomers
from edge.documents import Document, Node, Tombstone
from edge.errors import ConfigError
from edge.legible import counted, few


class Pending(Struct, frozen=True, kw_only=True):
    """The documents that applying a folder would sign."""

    drafts: tuple[Draft, ...]
    """One draft per manifest, including the unchanged ones."""
    nodes: tuple[Node, ...] = ()
    """Node documents for the devices whose labels change."""
    elections: tuple[Election, ...] = ()
    ends: tuple[Tombstone, ...] = ()

    @property
    def new(self) -> tuple[Draft, ...]:
        """Return the drafts that change something."""
        return tuple(
            each
            for each in self.drafts
            if each.plan.is_new_version or each.voters or each.changed_secrets
        )

    @property
    def count(self) -> int:
        """Return the total number of changes."""
        return len(self.new) + len(self.nodes) + len(self.elections) + len(self.ends)


def compare(
    opened: Fleet,
    folder: Folder,
    *,
    is_pruned: bool = False,
    is_dry: bool = False,
    is_yes: bool = False,
) -> Pending:
    """Return the changes that would make the fleet match a folder."""
    fleet = opened.context.fleet
    fleet_file.refuse_other(folder.fleet, fleet, file=folder.path)
    if is_pruned and not folder.fleet.set:
        problem = "cannot tell which deployments belong to this folder"
        advice = f'write set = "shops" into its {fleet_file.NAME}, and apply it once'
        raise ConfigError(f"{problem}: {advice}")
    lookups = [images.Images(opened, each) for each in folder.manifests]
    opened.sync_trust()
    rows = drafting.learn_all(
        opened,
        {e.name: [draft.template for draft in e.workloads] for e in folder.manifests},
    )
    rows = replace(rows, labels=folder.fleet.labels, voters=folder.fleet.voters)
    nodes = newcomers.label_approvals(opened, rows, is_yes=is_yes or is_dry)
    elections = tuple(electing.needed(opened, rows.voters, rows.nodes, nodes))
    resolved = [each.workloads(rows.nodes) for each in lookups]
    set_name = folder.fleet.set
    drafts = []
    for written, workloads, lookup in zip(
        folder.manifests, resolved, lookups, strict=True
    ):
        content = manifests.content(
            written, workloads, lookup.declared_volumes, set_name
        )
        drafts.append(
            manifests.drafted_content(
                opened, content, rows, is_dry=is_dry, is_yes=is_yes
            )
        )
    return Pending(
        drafts=tuple(drafts),
        nodes=nodes,
        elections=elections,
        ends=_pruned(opened, folder) if is_pruned else (),
    )


def _pruned(opened: Fleet, folder: Folder) -> tuple[Tombstone, ...]:
    """Return tombstones for deployments of this set that have left the folder."""
    in_folder = {each.name for each in folder.manifests}
    known, set_name = opened.ledger.deployments, folder.fleet.set
    signed = {name for name, each in known.items() if each.set == set_name}
    if signed and signed.isdisjoint(in_folder):
        problem = f"cannot prune all of set {set_name!r} ({few(sorted(signed))})"
        advice = "if this is the right folder, apply it without --prune first"
        raise ConfigError(f"{problem}: {folder.path} has none of them; {advice}")
    for file in folder.others:
        if (name := words.name(file.partition(".")[0])) in signed - in_folder:
            problem = f"cannot delete {name}: {file} exists but is not a Compose file"
            raise ConfigError(f"{problem}; fix it, or remove it from {folder.path}")
    return tuple(map(opened.end_of, sorted(signed - in_folder)))


def foreign(change: Pending, folder: Folder) -> str:
    """Return a message if the folder would change another set's deployments, or ""."""
    conflicts = few(
        f"{each.before.name} belongs to set {each.before.set!r}"
        for each in change.new
        if each.before and each.before.set not in {"", folder.fleet.set}
    )
    return conflicts and f"{conflicts}; to take them over, apply with --adopt"


def settings(change: Pending) -> list[tuple[str, str, str]]:
    """Return the changes caused by ``fleet.toml`` as (object, setting, value) rows."""
    rows = [(f"node/{e.name}", "label", tables.labels(e.labels)) for e in change.nodes]
    for election in change.elections:
        before, after = ", ".join(election.before) or "none", ", ".join(election.after)
        rows.append((f"site/{election.site}", "voters", f"{before} → {after}"))
    return rows


def table(change: Pending) -> str:
    """Return the changes as a table for the user."""
    if not change.count:
        return f"{counted(len(change.drafts), 'manifest')}: nothing to change"
    rows = settings(change)
    rows += [(e.plan.name, _verb(e), _details(e)) for e in change.new]
    rows += [(each.name, "delete", "no longer in the folder") for each in change.ends]
    return tables.table(("NAME", "CHANGE", "DETAILS"), rows)


def _verb(draft: Draft) -> str:
    return "create" if draft.before is None else "update"


def _details(draft: Draft) -> str:
    secrets = few(f"secret {name}" for name in draft.changed_secrets)
    if not draft.plan.is_new_version:
        return secrets or f"revision {draft.plan.version}"
    problems = (
        *draft.plan.unplaced,
        *(f"security: {e}" for e in draft.plan.new_weakenings),
    )
    changed = few(each.name for each in draft.plan.parts)
    return "; ".join(filter(None, (changed, secrets, *problems)))


def confirm(change: Pending, fleet: str, *, is_yes: bool) -> None:
    """Ask for confirmation on a terminal; without one, deletions require ``--yes``."""
    if is_yes or not change.count:
        return
    if sys.stdin.isatty():
        question = f"Apply {counted(change.count, 'change')} to fleet {fleet}?"
        click.confirm(question, abort=True, err=True)
    elif change.ends:
        problem = f"cannot delete {few(e.name for e in change.ends)} unconfirmed"
        raise Ended(Exit.FAILURE, f"{problem}: confirm with --yes")


def hand_in(opened: Fleet, change: Pending, timeout: float | None) -> None:
    """Sign and submit all documents at once, labels first: placement depends on them.

    Several manifests may need the same device or site document; it is submitted once.
    Only the later steps of a voter change are submitted separately.
    """
    time_limit = watch.TIMEOUT if timeout is None else timeout
    documents: list[Document] = [*change.nodes]
    for election in change.elections:
        electing.wait(opened, election.site, time_limit)
        documents.append(ballot.document(opened, election.site, election.steps[0]))
    for draft in change.drafts:
        documents += [*draft.handout.documents, *draft.voters]
        documents += [draft.deployment] if draft.plan.is_new_version else []
    by_stream: dict[str, Document] = {}
    for document in (*documents, *change.ends):
        by_stream.setdefault(document.stream, document)
    if by_stream:
        opened.submit(*by_stream.values())
    for election in change.elections:
        electing.finish(opened, election, time_limit)


def follow(
    opened: Fleet, drafts: Sequence[Draft], timeout: float | None, *, is_patient: bool
) -> None:
    """Watch each deployment to its end; then raise if any of them failed."""
    failed: list[Ended] = []
    for draft in drafts:
        try:
            watch.until_there(
                opened, draft.deployment, timeout, allow_unplaced=is_patient
            )
        except Ended as error:
            if error.code == Exit.INTERRUPTED:
                raise
            terminal.tell(str(error))
            failed.append(error)
    if failed:
        problem = f"{len(failed)} of {len(drafts)} deployments failed"
        raise Ended(failed[0].code, problem)
