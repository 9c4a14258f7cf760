"""A folder, compared with the fleet, signed as one, and watched until it works.

Everything is read and drafted before the first word is signed, and all of it is handed
in at once: one wrong file changes nothing. What the hub refuses, after another operator
was quicker, ends it there; the next `apply` does the rest.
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
    """What applying a folder would sign."""

    drafts: tuple[Draft, ...]
    """One for each manifest, those included that say nothing new."""
    nodes: tuple[Node, ...] = ()
    """Devices that get other labels."""
    elections: tuple[Election, ...] = ()
    ends: tuple[Tombstone, ...] = ()

    @property
    def new(self) -> tuple[Draft, ...]:
        """Return the drafts that say something new."""
        return tuple(
            each
            for each in self.drafts
            if each.plan.is_new_version or each.voters or each.changed_secrets
        )

    @property
    def count(self) -> int:
        """Return how many things change."""
        return len(self.new) + len(self.nodes) + len(self.elections) + len(self.ends)


def compare(
    opened: Fleet,
    folder: Folder,
    *,
    is_pruned: bool = False,
    is_dry: bool = False,
    is_yes: bool = False,
) -> Pending:
    """Return what differs between a folder and the fleet."""
    fleet = opened.context.fleet
    fleet_file.refuse_other(folder.fleet, fleet, file=folder.path)
    if is_pruned and not folder.fleet.set:
        problem = "cannot tell which deployments belong to this folder"
        advice = f'write set = "shops" into its {fleet_file.NAME}, and apply it once'
        raise ConfigError(f"{problem}: {advice}")
    asked = [images.Images(opened, each) for each in folder.manifests]
    opened.sync_trust()
    rows = drafting.learn_all(
        opened,
        {e.name: [draft.template for draft in e.workloads] for e in folder.manifests},
    )
    rows = replace(rows, labels=folder.fleet.labels, voters=folder.fleet.voters)
    nodes = newcomers.label_approvals(opened, rows, is_yes=is_yes or is_dry)
    elections = tuple(electing.needed(opened, rows.voters, rows.nodes, nodes))
    found, of = [each.workloads(rows.nodes) for each in asked], folder.fleet.set
    drafts = []
    for written, workloads, lookup in zip(folder.manifests, found, asked, strict=True):
        made = manifests.content(written, workloads, lookup.declared_volumes, of)
        drafts.append(
            manifests.drafted_content(opened, made, rows, is_dry=is_dry, is_yes=is_yes)
        )
    return Pending(
        drafts=tuple(drafts),
        nodes=nodes,
        elections=elections,
        ends=_ends(opened, folder) if is_pruned else (),
    )


def _ends(opened: Fleet, folder: Folder) -> tuple[Tombstone, ...]:
    """Return the ends of what an earlier apply of the same set signed."""
    here = {each.name for each in folder.manifests}
    known, of = opened.ledger.deployments, folder.fleet.set
    signed = {name for name, each in known.items() if each.set == of}
    if signed and signed.isdisjoint(here):
        problem = f"cannot prune all of set {of!r} ({few(sorted(signed))})"
        advice = "if this is the right folder, apply it without --prune first"
        raise ConfigError(f"{problem}: {folder.path} has none of it; {advice}")
    for file in folder.others:
        if (name := words.name(file.partition(".")[0])) in signed - here:
            problem = f"cannot end {name}: {file} is still there, but no Compose file"
            raise ConfigError(f"{problem}; mend it, or take it out of {folder.path}")
    return tuple(map(opened.end_of, sorted(signed - here)))


def foreign(change: Pending, folder: Folder) -> str:
    """Return what a folder would change of another one's, "" for nothing."""
    found = few(
        f"{each.before.name} belongs to set {each.before.set!r}"
        for each in change.new
        if each.before and each.before.set not in {"", folder.fleet.set}
    )
    return found and f"{found}; if folder and fleet are right, apply with --adopt"


def settings(change: Pending) -> list[tuple[str, str, str]]:
    """Return what changes because of ``fleet.toml``: whose, which, and how."""
    rows = [(f"node/{e.name}", "label", tables.labels(e.labels)) for e in change.nodes]
    for each in change.elections:
        before, after = ", ".join(each.before) or "none", ", ".join(each.after)
        rows.append((f"site/{each.site}", "voters", f"{before} → {after}"))
    return rows


def table(change: Pending) -> str:
    """Return for people what applying would do."""
    if not change.count:
        return f"{counted(len(change.drafts), 'manifest')}: nothing to change"
    rows = settings(change)
    rows += [(e.plan.name, _verb(e), _why(e)) for e in change.new]
    rows += [(each.name, "end", "not in the folder any more") for each in change.ends]
    return tables.table(("NAME", "CHANGE", "WHAT"), rows)


def _verb(draft: Draft) -> str:
    return "begin" if draft.before is None else "change"


def _why(draft: Draft) -> str:
    secrets = few(f"secret {name}" for name in draft.changed_secrets)
    if not draft.plan.is_new_version:
        return secrets or f"version {draft.plan.version}"
    problems = (
        *draft.plan.unplaced,
        *(f"weaker: {e}" for e in draft.plan.new_weakenings),
    )
    changed = few(each.name for each in draft.plan.parts)
    return "; ".join(filter(None, (changed, secrets, *problems)))


def confirm(change: Pending, fleet: str, *, is_yes: bool) -> None:
    """Ask a person who is there; nothing ends unless somebody said yes."""
    if is_yes or not change.count:
        return
    if sys.stdin.isatty():
        question = f"Apply {counted(change.count, 'change')} to fleet {fleet}?"
        click.confirm(question, abort=True, err=True)
    elif change.ends:
        problem = f"cannot end {few(e.name for e in change.ends)} without asking"
        raise Ended(Exit.FAILURE, f"{problem}: answer beforehand with --yes")


def hand_in(opened: Fleet, change: Pending, timeout: float | None) -> None:
    """Sign all of it and hand it in at once, labels first: places rest on them.

    Manifests may each need the same word, on a device or a site: it is said once.
    Only further steps of voters follow later.
    """
    within = watch.TIMEOUT if timeout is None else timeout
    documents: list[Document] = [*change.nodes]
    for election in change.elections:
        electing.wait(opened, election.site, within)
        documents.append(ballot.document(opened, election.site, election.steps[0]))
    for each in change.drafts:
        documents += [*each.handout.documents, *each.voters]
        documents += [each.deployment] if each.plan.is_new_version else []
    said: dict[str, Document] = {}
    for document in (*documents, *change.ends):
        said.setdefault(document.stream, document)
    if said:
        opened.submit(*said.values())
    for election in change.elections:
        electing.finish(opened, election, within)


def follow(
    opened: Fleet, drafts: Sequence[Draft], timeout: float | None, *, is_patient: bool
) -> None:
    """Watch until all of it works; raise in the end where something does not."""
    failed: list[Ended] = []
    for each in drafts:
        try:
            watch.until_there(
                opened, each.deployment, timeout, allow_unplaced=is_patient
            )
        except Ended as error:
            if error.code == Exit.INTERRUPTED:
                raise
            terminal.tell(str(error))
            failed.append(error)
    if failed:
        problem = f"{len(failed)} of {len(drafts)} do not work"
        raise Ended(failed[0].code, problem)
