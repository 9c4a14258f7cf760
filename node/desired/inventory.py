"""Lists the signed documents that a device has, so that the hub does not resend them.

Documents about other devices are omitted: in a site of a hundred devices they would triple the size
of every status report. Instead, the site's failover plan is listed only while all of them are
stored. If the plan is not listed, the hub resends it together with those documents.
"""

from collections.abc import Set as AbstractSet

from edge.documents import Plan, SiteMember
from edge.model import Held
from edge.names import deployment_of
from edge.trust import Ledger


def stored_documents(
    ledger: Ledger, missing: AbstractSet[str], unlisted: AbstractSet[str] = frozenset()
) -> tuple[Held, ...]:
    """Return the name and newest version of every signed document stored on this device.

    ``missing`` names the documents whose version is known but whose file is lost, and ``unlisted``
    those of old deletions (`node.desired.deletions`).
    """
    heads = (each for each in ledger.heads.items() if each[0] not in unlisted)
    return tuple(
        Held(stream=stream, version=head.counter[-1], digest=head.digest)
        for stream, head in sorted(heads)
        if head.digest and stream not in missing and _is_reported(stream, ledger, missing)
    )


def is_document_for_this_device(stream: str, ledger: Ledger) -> bool:
    """Return whether a document is about this device or the whole fleet, not about a neighbour."""
    kind, _, about = stream.partition("/")
    if kind in {"member", "node"}:
        return about == ledger.me
    enrolled = ledger.members.get(ledger.me)
    return kind != "voucher" or enrolled is None or about == enrolled.member.voucher


def has_failover_plan_documents(plan: Plan, ledger: Ledger, missing: AbstractSet[str]) -> bool:
    """Return whether all documents that the site's failover plan depends on are stored."""
    revisions = {deployment_of(each.slot): each.version for each in plan.slots}
    gateways = (each.device for each in plan.doors)
    return (
        all(has_enrolment_records(each, ledger) for each in plan.members)
        and all(each in ledger.members or ledger.is_revoked(each) for each in gateways)
        and all(_is_known(name, version, ledger, missing) for name, version in revisions.items())
    )


def _is_reported(stream: str, ledger: Ledger, missing: AbstractSet[str]) -> bool:
    kind, _, site = stream.partition("/")
    if kind != "plan":
        return is_document_for_this_device(stream, ledger)
    plan = ledger.plans.get(site)
    is_mine = site == ledger.site_of(ledger.me)
    return plan is not None and is_mine and has_failover_plan_documents(plan, ledger, missing)


def has_enrolment_records(member: SiteMember, ledger: Ledger) -> bool:
    """Return whether a neighbour's enrolment records are stored; a revoked device needs none."""
    enrolled = ledger.members.get(member.device)
    node = ledger.nodes.get(member.device)
    if ledger.is_revoked(member.device):
        return True
    if enrolled is None or enrolled.member.version < member.member_version:
        return False
    return (node.version if node else 0) >= member.node_version


def _is_known(name: str, version: int, ledger: Ledger, missing: AbstractSet[str]) -> bool:
    """Return whether a deployment revision, or a later record of its deletion, is stored."""
    head = ledger.head(f"deployment/{name}")
    return head is not None and f"deployment/{name}" not in missing and head.counter >= (version,)
