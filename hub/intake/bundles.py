"""Verifies a submitted batch of signed documents (a bundle), stopping at the first refusal.

Nothing is written here: the caller commits the accepted documents, or discards its state and
reloads the database. Device status reports are refused, because they are valid only on their
device's own MQTT topic.
"""

from collections.abc import Container, Iterable, Mapping
from contextlib import suppress

from msgspec import Struct

from edge import documents
from edge.api.hub import Result
from edge.documents import (
    Assignment,
    CertificateRequest,
    Control,
    Deployment,
    Document,
    Integration,
    Member,
    Node,
    Report,
    Revocation,
    Secret,
    Session,
    SiteRecord,
    SiteStop,
    Tombstone,
    Trust,
    Upgrade,
    Voters,
    Voucher,
    codec,
    kinds,
)
from edge.documents.operator_signed import ALL_SITES
from edge.errors import WireError
from edge.trust import Accepted, Known, Refused, Verdict, grants, judge
from edge.trust.device_rules import READ_ONLY_CLIENT_PREFIX
from edge.upgrades import releases
from hub.blobs import access
from hub.blobs.access import HasImage
from hub.intake import site_changes
from hub.intake.releases import check_release
from hub.keys import enrolment
from hub.store.state import HubState
from hub.upgrades.inputs import can_read_upgrades

KINDS_TRIGGERING_SCHEDULING = (
    Deployment,
    Tombstone,
    Control,
    SiteStop,
    Node,
    Secret,
    Revocation,
    Trust,
    Upgrade,
)
"""Document kinds that trigger a scheduling decision before the sender gets a reply."""

NON_REPLAYABLE_DOCUMENT_KINDS = (Report, CertificateRequest, Session)
"""Kinds of signed document that are valid only once, so a restored hub never recovers them."""

HTTP_STATUSES: Mapping[str, int] = {
    **dict.fromkeys(("malformed", "unsigned", "wrong-kind", "future-dated"), 400),
    **dict.fromkeys(("rolled-back", "conflict", "counter-jump", "missing-image"), 409),
    "out-of-limits": 429,
}
"""The HTTP status for each reason to reject a document. Other reasons give 403."""
HTTP_FORBIDDEN = 403


class CertificateSubject(Struct, frozen=True, kw_only=True):
    """The name and public key that a certificate is issued for."""

    subject: str
    key: str


class DocumentBatchResult(Struct, frozen=True, kw_only=True):
    """The verification results of a batch of signed documents, one for each document."""

    verdicts: tuple[Verdict, ...]
    has_countersignature: bool = False
    """Whether a join token or a secret got other signatures, which leaves its digest unchanged."""
    has_scheduled_site_change: bool = False
    """Whether a site's record changed in a part that the scheduler reads."""

    @property
    def accepted_documents(self) -> tuple[Accepted, ...]:
        """Return the newly accepted documents."""
        return tuple(each for each in self.verdicts if isinstance(each, Accepted))

    @property
    def first_refusal(self) -> Refused | None:
        """Return the rejection that stopped the verification of the batch, if any."""
        last = self.verdicts[-1] if self.verdicts else None
        return last if isinstance(last, Refused) else None

    @property
    def all_refusals(self) -> tuple[Refused, ...]:
        """Return the rejections of all documents in the batch."""
        return tuple(each for each in self.verdicts if isinstance(each, Refused))

    @property
    def replica_assignments(self) -> tuple[Assignment, ...]:
        """Return the accepted replica assignments, which a device sent to a restored hub."""
        accepted = (each.document for each in self.accepted_documents)
        return tuple(each for each in accepted if isinstance(each, Assignment))

    def affects_placement(self, deployments: Container[str]) -> bool:
        """Return whether the accepted documents may change where replicas run.

        A first deploy to many sites sends many batches of secrets that nothing uses yet.
        """
        accepted = (each.document for each in self.accepted_documents)
        used = (each for each in accepted if not _is_unused_secret(each, deployments))
        has_trigger = any(isinstance(each, KINDS_TRIGGERING_SCHEDULING) for each in used)
        return has_trigger or self.has_scheduled_site_change

    def is_preparatory(self, deployments: Container[str]) -> bool:
        """Return whether the batch only has new documents of the kinds that precede a revision."""
        accepted = [each.document for each in self.accepted_documents]
        is_all_new = len(accepted) == len(self.verdicts) > 0 and not self.has_countersignature
        return is_all_new and all(
            isinstance(each, Node | Voters | SiteRecord) or _is_unused_secret(each, deployments)
            for each in accepted
        )

    @property
    def has_device_enrolment(self) -> bool:
        """Return whether a device enrolled or changed its keys."""
        return self._has(Member)

    @property
    def has_dashboard_client_grant(self) -> bool:
        """Return whether a dashboard client was granted a certificate."""
        subjects = (certificate_subject(each.document) for each in self.accepted_documents)
        return any(each.subject.startswith(READ_ONLY_CLIENT_PREFIX) for each in subjects if each)

    @property
    def has_revocation(self) -> bool:
        return self._has(Revocation)

    @property
    def has_trust_document(self) -> bool:
        return self._has(Trust)

    def _has(self, *kinds: type) -> bool:
        """Return whether a document of one of these kinds was accepted."""
        return any(isinstance(each.document, kinds) for each in self.accepted_documents)


def _is_unused_secret(document: Document, deployments: Container[str]) -> bool:
    if not isinstance(document, Secret):
        return False
    owner = document.name.partition("/")[0]
    return owner not in deployments and not owner.startswith("-")  # such as registry logins


def verify_and_apply_documents(
    state: HubState,
    envelopes: Iterable[bytes],
    now: float,
    bearer: CertificateSubject | None = None,
    has_image: HasImage = lambda _image_id, _scope: False,
) -> DocumentBatchResult:
    """Verify signed documents in order, and add the accepted ones to the hub's state.

    ``bearer`` is the subject of the client certificate that was sent with them, if any.
    """
    verdicts: list[Verdict] = []
    has_countersignature = False
    record_changes: list[site_changes.RecordChange] = []
    for data in envelopes:
        verdict = judge(data, state.ledger, now)
        if isinstance(verdict, Known):
            verdict = state.accept_countersignature(verdict, now)
            has_countersignature |= isinstance(verdict, Accepted)
        if isinstance(verdict, Refused) and bearer is not None:
            verdict = _verify_as_enrolled(data, state, bearer, now) or verdict
        if not isinstance(verdict, Refused):
            verdict = _check_hub_policy(state, verdict, now) or verdict
        if isinstance(verdict, Accepted):
            verdict = _check_new_document(state, verdict, has_image) or verdict
        verdicts.append(verdict)
        if isinstance(verdict, Refused):
            break
        if isinstance(verdict, Accepted):
            if isinstance(record := verdict.document, SiteRecord):
                record_changes.append((state.ledger.newest(SiteRecord).get(record.site), record))
            state.add_document(verdict)
    return DocumentBatchResult(
        verdicts=tuple(verdicts),
        has_countersignature=has_countersignature,
        has_scheduled_site_change=site_changes.affects_scheduling(state, record_changes),
    )


def accept_recovered_documents(
    state: HubState, envelopes: Iterable[bytes], node: str, now: float
) -> DocumentBatchResult:
    """Verify the documents that a device sent back to a restored hub, and add the valid ones.

    An invalid document does not stop the others. ``node`` is the name in the sending device's
    certificate. That device's own enrolment is accepted even if its join token has expired since,
    because the certificate proves that it enrolled in time.
    """
    verdicts: list[Verdict] = []
    for data in envelopes:
        verdict = judge(data, state.ledger, now, is_held=True)
        member = verdict.document if isinstance(verdict, Accepted) else None
        if isinstance(member, Member) and member.name != node:
            verdict = judge(data, state.ledger, now)
        if isinstance(verdict, Accepted):
            if isinstance(verdict.document, NON_REPLAYABLE_DOCUMENT_KINDS):
                continue
            state.add_document(verdict)
        verdicts.append(verdict)
    return DocumentBatchResult(verdicts=tuple(verdicts))


def _verify_as_enrolled(
    data: bytes, state: HubState, bearer: CertificateSubject, now: float
) -> Accepted | None:
    """Accept a join token, or the sender's own enrolment record, although the token has expired.

    The sender's client certificate proves that it enrolled in time.
    """
    verdict = judge(data, state.ledger, now, is_held=True)
    if not isinstance(verdict, Accepted):
        return None
    document = verdict.document
    is_own = isinstance(document, Member) and certificate_subject(document) == bearer
    return verdict if is_own or isinstance(document, Voucher) else None


def unverified_document_versions(envelopes: Iterable[bytes]) -> dict[str, int]:
    """Return the highest version of each document in these envelopes, without verifying."""
    versions: dict[str, int] = {}
    for data in envelopes:
        with suppress(WireError):
            document = codec.parse_unverified(data)
            versions[document.stream] = max(document.counter[-1], versions.get(document.stream, 0))
    return versions


def certificate_subject(document: Document) -> CertificateSubject | None:
    """Return the name and key for which a signed document requests a certificate, if any."""
    match document:
        case Member():
            return CertificateSubject(subject=document.name, key=document.keys.tls)
        case CertificateRequest():
            return CertificateSubject(subject=document.subject, key=document.key)
        case _:
            return None


def affected_nodes(bundle: DocumentBatchResult, state: HubState) -> frozenset[str]:
    """Return the names of the devices that the accepted documents affect."""
    names: set[str] = set()
    for verdict in bundle.accepted_documents:
        names.update(_recipients(state, verdict.document.stream))
        match verdict.document:
            case Member():
                names.add(verdict.document.name)
            case Secret():
                if enrolled := state.ledger.members.get(verdict.document.recipient):
                    names.add(enrolled.member.name)
            case Revocation():
                names.update(enrolment.revoked_device_names(state.ledger))
            case Deployment() | Tombstone():
                names.update(_holders(state, verdict.document.stream))
            case Upgrade():
                reports = (each.report for each in state.reports.values())
                names.update(each.node for each in reports if can_read_upgrades(each))
            case Integration():
                names.update(state.ledger.names)
            case Control():
                names.update(_holders(state, f"deployment/{verdict.document.name}"))
    return frozenset(names)


def _recipients(state: HubState, stream: str) -> Iterable[str]:
    """Return the names of the devices that get a document according to its kind."""
    ledger = state.ledger
    kind = kinds.find_kind(stream)
    subject = stream.partition("/")[2]
    if kind and SiteStop in kind.types:
        deployment, _, site = subject.partition("/")
        if site == ALL_SITES:
            return _holders(state, f"deployment/{deployment}")
        return (name for name, device in ledger.names.items() if ledger.site_of(device) == site)
    is_for_site = kind and (kind.recipients == "site" or SiteRecord in kind.types)
    match kind.recipients if kind else None:
        case "fleet":
            return ledger.names
        case _ if is_for_site and subject in ledger.plans:
            return (each.name for each in ledger.plans[subject].members)
        case "device" if subject in ledger.members:
            return (ledger.members[subject].member.name,)
    return ()


def to_api_result(verdict: Verdict, certificate: bytes = b"") -> Result:
    """Convert a document's verification result into its API form."""
    if isinstance(verdict, Refused):
        return Result(
            kind=verdict.kind, result="refused", reason=verdict.reason, problem=verdict.problem
        )
    is_known_token = isinstance(verdict, Known) and isinstance(verdict.document, Voucher)
    return Result(
        kind=documents.kind_of(type(verdict.document)),
        stream=verdict.document.stream,
        digest=verdict.digest,
        result="accepted" if isinstance(verdict, Accepted) else "known",
        certificate=certificate.decode(),
        envelope=verdict.envelope.decode() if is_known_token else "",
    )


def http_status(refused: Refused | None) -> int:
    """Return the HTTP status for a submitted batch of documents, given any refusal."""
    return HTTP_STATUSES.get(refused.reason, HTTP_FORBIDDEN) if refused else 200


def _holders(state: HubState, stream: str) -> set[str]:
    """Return the names of the devices that have any version of a signed document."""
    reports = (latest.report for latest in state.reports.values())
    return {each.node for each in reports if any(held.stream == stream for held in each.held)}


def _check_hub_policy(state: HubState, verdict: Accepted | Known, now: float) -> Refused | None:
    """Return a refusal if the hub's own policy rejects a validly signed document."""
    document = verdict.document
    if isinstance(document, Report):
        problem = "a status report is accepted only on its device's own MQTT topic"
        return Refused(reason="wrong-kind", problem=problem, kind="report")
    if isinstance(document, Control) and isinstance(verdict, Accepted):
        return _check_not_aborted(state, document)
    request = certificate_subject(document)
    if request is None:
        return None
    kind = documents.kind_of(type(document))
    if request.subject.startswith(READ_ONLY_CLIENT_PREFIX) and request.key in state.viewers.revoked:
        problem = f"the key of MQTT client {request.subject} was revoked; use a new key"
        return Refused(reason="revoked", problem=problem, kind=kind)
    issued = tuple(state.issued.get(request.subject, ()))
    if enrolment.is_at_certificate_limit(issued, now):  # rare, and the filter reads all devices
        issued = enrolment.without_former_devices(issued, request.key, state.ledger)
    is_reused = enrolment.find_reusable_certificate(issued, request.key, now)
    if is_reused or not enrolment.is_at_certificate_limit(issued, now):
        return None
    problem = f"{request.subject} already has {len(issued)} certificates; wait until some expire"
    return Refused(reason="out-of-limits", problem=problem, kind=kind)


def _check_new_document(state: HubState, accepted: Accepted, has_image: HasImage) -> Refused | None:
    match accepted.document:
        case Upgrade() as upgrade:
            return check_upgrade(state.ledger.upgrade, upgrade, has_image)
        case Deployment() as release if grants.is_release(release):
            return check_release(state, accepted, release, has_image)
        case _:
            return access.check_deployment(state, accepted, has_image)


def check_upgrade(last: Upgrade | None, upgrade: Upgrade, has_image: HasImage) -> Refused | None:
    """Reject a new upgrade whose releases are not uploaded, or a command that devices cannot obey.

    A command needs no releases, so that an upgrade can be aborted after the hub has lost them.
    """
    if last is None or upgrade.target > last.target:
        wanted = () if upgrade.action == "abort" else upgrade.releases
        lacking = [each for each in wanted if not has_image(releases.release_id(each), "")]
        names = ", ".join(f"{each.system} ({each.architecture})" for each in lacking)
        problem = f"the hub does not have the release for {names}; run `edgectl upgrade` again"
        return Refused(reason="missing-image", problem=problem, kind="upgrade") if names else None
    if upgrade.target < last.target:
        problem = f"upgrade {upgrade.target} was replaced by upgrade {last.target}"
    elif upgrade.releases != last.releases:
        problem = f"the releases of upgrade {last.target} cannot change; sign a new upgrade"
    elif last.action == "abort" and upgrade.action != "abort":
        problem = f"upgrade {last.target} was aborted; sign a new upgrade"
    else:
        return None
    return Refused(reason="conflict", problem=problem, kind="upgrade")


def _check_not_aborted(state: HubState, control: Control) -> Refused | None:
    """Reject a command for an aborted rollout, because devices are already rolling back."""
    is_aborted = state.aborted.get(control.name, 0) == control.target
    if not is_aborted or control.action == "abort":
        return None
    problem = f"revision {control.target} of {control.name} was aborted; deploy a newer revision"
    return Refused(reason="conflict", problem=problem, kind="control")
