"""Device approval: which devices may be approved in bulk, and the signed approval itself.

The signature chain root key → operator → join token → enrolment record proves that a device holds
the join key. A thief with a leaked join key can prove that too, so receiving secrets also needs an
operator's signed approval (a `node` document). A device is approved in bulk only if

* its join token had not expired when this machine first saw the device,
* no more devices used the join token than it allows (a leak shows as one too many), and
* it was not revoked.

Any other device is reported with the reason, for an operator to approve by name.
"""

from collections.abc import Iterable, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from edge.api.nodes import NodeRow
from edge.documents import Document, Node, Scheduling, Voucher
from edge.documents.operator_signed import APPROVAL_PENDING
from edge.errors import ConfigError
from edge.model import control_labels
from edge.names import APPROVAL_LABEL, ENCRYPTION_LABELS, FACT_PREFIX, LABEL_KEY, is_label
from edge.trust import Enrolled, Ledger, approvals
from edge.util.text_utils import join_truncated

LABEL_KEY_RULE = (
    "a key has at most 63 lower-case letters, digits, '.', '_', '-' and '/', "
    "and starts and ends with a letter or digit"
)
LABEL_VALUE_RULE = (
    "a value has at most 63 ASCII letters, digits, '.', '_' and '-', "
    "and starts and ends with a letter or digit"
)
RESERVED_LABEL_PROBLEM = (
    f"{APPROVAL_LABEL} is reserved; approve devices with `edgectl node approve`"
)
ENCRYPTION_LABEL_PROBLEM = (
    "encryption is chosen when a device enrols; see --encrypt of `edgectl token create`"
    " and `edgectl node replace`"
)

MAX_APPROVALS_SHOWN = 3


class EnrolledDevice(msgspec.Struct, frozen=True, kw_only=True):
    """An enrolled device with its site and labels, from its approval or its join token."""

    enrolled: Enrolled
    site: str
    labels: Mapping[str, str]
    node: Node | None
    """The device's newest verified settings, if any. They need not be an approval."""

    @property
    def name(self) -> str:
        return self.enrolled.member.name

    @property
    def id(self) -> str:
        return self.enrolled.member.device


def list_enrolled_devices(ledger: Ledger) -> tuple[EnrolledDevice, ...]:
    """Return the enrolled devices that were not revoked, sorted by name."""
    members = [e for e in ledger.members.values() if not ledger.is_revoked(e.member.device)]
    members.sort(key=lambda each: each.member.name)
    return tuple([_device(ledger, each) for each in members])


def bulk_approval_blocker(
    device: EnrolledDevice, ledger: Ledger, first_seen: Mapping[str, float], now: float
) -> str | None:
    """Return why a device cannot be approved in bulk, or None if it can."""
    voucher = ledger.vouchers[device.enrolled.member.voucher]
    joined = len(ledger.uses.get(voucher.id, ()))
    if joined > voucher.uses:
        usage = f"{joined} devices joined with token {voucher.id}, which allows {voucher.uses}"
        return f"{usage}: the token may have leaked"
    seen = first_seen.get(device.id, now)
    if not voucher.opens_at <= seen < voucher.closes_at:
        return f"edgectl first saw the device after token {voucher.id} had expired"
    return None


def encryption_problem(device: EnrolledDevice, rows: Iterable[NodeRow]) -> str | None:
    """Return why a device whose join token asks for encryption must not be approved, or None."""
    if any(e.id == device.id and e.encryption for e in rows):
        return None
    advice = "wait for its first report, or revoke it and enrol it again with the latest release"
    return f"its join token asks for encryption, but it has not reported any; {advice}"


def build_device_approval(device: EnrolledDevice, version: int, scope: str, now: float) -> Node:
    """Return the next version of a device's signed labels and approval (`node` document).

    ``scope`` is the signing operator's permission scope. Site, labels and scheduling are unchanged.
    """
    return Node(
        fleet=device.enrolled.member.fleet,
        name=device.name,
        device=device.id,
        version=version,
        member=device.enrolled.digest,
        site=device.site,
        issued_at=now,
        labels=dict(device.labels),
        scheduling=device.node.scheduling if device.node else "active",
        scope=scope,
    ).with_approval_mark(None)  # an older edgectl may have copied it into the join token


def with_unchanged_approval(
    node: Node, ledger: Ledger, signer: str, unverified: Node | None = None
) -> Node:
    """Return a device's next settings, marked so that signing them approves nothing new.

    ``signer`` is the operator's public key. ``unverified`` is the hub's newest version, if this
    machine rejected it.
    """
    if kept := approvals.approval_to_restate(ledger, node.device, signer):
        mark = approvals.encode_mark(kept.keys - {signer})
        return replace(node, scope=kept.scope).with_approval_mark(mark)
    if unverified is not None:
        mark = unverified.approval_mark
    elif node.device in ledger.nodes:
        mark = ledger.approval_marks.get(node.device)
    else:
        mark = approvals.NEVER_APPROVED if ledger.may_run(node.device) else APPROVAL_PENDING
    is_new = approvals.is_never_approved(mark)
    return node.with_approval_mark(mark if is_new else approvals.UNVERIFIED)


def describe_lost_approvals(documents: Iterable[Document], ledger: Ledger) -> str:
    """Return a warning if new settings cannot restate a device's earlier approval, or ""."""
    names = [
        each.name
        for each in documents
        if isinstance(each, Node) and each.approval_mark == approvals.UNVERIFIED
        if ledger.approval_marks.get(each.device) != approvals.UNVERIFIED
    ]
    if not names:
        return ""
    return (
        f"cannot keep the earlier approval of {join_truncated(names)}, which secrets and "
        f"replication need; to renew it, run `edgectl node approve {' '.join(names)}`"
    )


def with_scheduling_state(
    node: Node, scheduling: Scheduling, *, leave_data: bool = False, move_data: str = ""
) -> Node:
    """Return a device's signed settings with a new scheduling state, such as cordoned.

    ``leave_data`` lets a drain move replicas away from their volumes. Otherwise ``move_data`` says
    which replicas take their volumes along. Both apply until the state changes again.
    """
    labels = control_labels.with_drain_labels(
        node.labels, leave_data=leave_data, move_data=move_data
    )
    if scheduling == "drained":
        labels.pop(control_labels.MISSED_DRAIN_LABEL, None)
    return replace(node, scheduling=scheduling, labels=labels)


def with_missed_drain(node: Node, old: Node | None, rows: Iterable[NodeRow]) -> Node:
    """Record the drain that new settings end, unless the device is online and has received it.

    The device would otherwise refuse to remove the replicas that the drain has moved.
    """
    if old is None or old.scheduling != "drained":
        return node
    own = (row for row in rows if row.id == old.device and row.reporting)
    if any(row.held.get(old.stream) == old.version for row in own):
        return node
    label = {control_labels.MISSED_DRAIN_LABEL: str(old.version)}
    return replace(node, labels=node.labels | label)


def with_label_changes(node: Node, changes: Iterable[str]) -> Node:
    """Return a device's signed settings with labels set (``key=value``) or removed (``key-``)."""
    labels = dict(node.labels)
    for change in changes:
        if change == f"{APPROVAL_LABEL}-":
            raise ConfigError(f"cannot remove the label: {RESERVED_LABEL_PROBLEM}")
        if change.endswith("-") and change[:-1] in ENCRYPTION_LABELS:
            raise ConfigError(f"cannot remove the label: {ENCRYPTION_LABEL_PROBLEM}")
        if change.endswith("-") and LABEL_KEY.fullmatch(change[:-1]):
            labels.pop(change[:-1], None)
        else:
            labels.update(parse_labels([change]))
    return replace(node, labels=labels)


def parse_labels(texts: Iterable[str]) -> dict[str, str]:
    """Parse ``key=value`` labels; raise `ConfigError` for an invalid one."""
    labels: dict[str, str] = {}
    for text in texts:
        key, separator, value = text.partition("=")
        if problem := label_problem(key, value) if separator else "write key=value":
            raise ConfigError(f"cannot use the label {text!r}: {problem}")
        if key in labels:
            raise ConfigError(f"cannot set the label {key!r} twice")
        labels[key] = value
    return labels


def label_problem(key: str, value: str) -> str:
    """Return why an operator cannot set a label, or ""."""
    if key == APPROVAL_LABEL:
        return RESERVED_LABEL_PROBLEM
    if key in ENCRYPTION_LABELS:
        return ENCRYPTION_LABEL_PROBLEM
    if key.startswith(FACT_PREFIX):
        return "`fact.` labels are reported by the device itself"
    if not LABEL_KEY.fullmatch(key):
        return LABEL_KEY_RULE
    return "" if is_label(key, value) else LABEL_VALUE_RULE


def _device(ledger: Ledger, enrolled: Enrolled) -> EnrolledDevice:
    node = ledger.nodes.get(enrolled.member.device)
    source: Node | Voucher = node or ledger.vouchers[enrolled.member.voucher]
    return EnrolledDevice(enrolled=enrolled, site=source.site, labels=source.labels, node=node)


def summarise_approvals(notes: Sequence[str], approvals: Sequence[str]) -> tuple[str, ...]:
    """Return the notes, with a count instead of most of the ``approvals`` among them."""
    omitted = set(approvals[MAX_APPROVALS_SHOWN:]).difference(approvals[:MAX_APPROVALS_SHOWN])
    if len(omitted) <= 1:
        return tuple(notes)
    kept = [each for each in notes if each not in omitted]
    count = f"approved {len(omitted)} more devices; see `edgectl get nodes`"
    kept.insert(kept.index(approvals[MAX_APPROVALS_SHOWN - 1]) + 1, count)
    return tuple(kept)
