"""What one command knows about the fleet: signed documents and status rows, loaded on demand.

Each part is requested once, so that all steps of a command decide on the same state. Code that
waits for a change polls the hub client instead, or calls `Snapshot.refresh`.

Documents are verified as on a device, after the trusted keys were updated. Rejected ones are
skipped with a warning. Rows are unsigned.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Protocol

from msgspec import Struct, field

from edge.api.hub import HubWord
from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents import (
    Deployment,
    RestrictedKey,
    Secret,
    SiteRecord,
    Trust,
)
from edge.documents.deploy_keys import RESTRICTED_KEYS_STREAM
from edge.model import substitution
from edge.tools.ctl.fleet import missed_handovers
from edge.tools.ctl.home.trust_store import TrustStore
from edge.tools.ctl.hub.api import HubClient
from edge.tools.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.tools.ctl.output.interface import Notify
from edge.trust import Ledger, Refused
from edge.trust.sites import existing_sites, removed_sites, select_in_scope
lazy from edge.placement import NodeView
lazy from edge.tools.ctl.fleet import approval, device_rows, rejections
lazy from edge.tools.ctl.fleet.approval import EnrolledDevice
lazy from edge.tools.ctl.fleet.rejections import Rejection

# In dependency order: a document comes after those that it relies on.
ENROLMENT_PREFIXES = ("voucher/", "revocation", "member/")
DEVICE_DOCUMENT_PREFIXES = (*ENROLMENT_PREFIXES, "node/")
MAX_WARNINGS_SHOWN = 5


class FleetStatus(Struct, frozen=True, kw_only=True):
    """Device and replica status as the hub reports it, unsigned.

    For secrets, it only chooses among the devices that are already allowed to hold them.
    """

    nodes: tuple[NodeRow, ...]
    replicas: tuple[ReplicaRow, ...]
    labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """Device name → labels that this command adds before replicas are scheduled."""
    voters: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Site → names of the quorum members (voters) that this command sets."""


class SnapshotSource(Protocol):
    """The parts of an open fleet that a snapshot is loaded through."""

    @property
    def hub(self) -> HubClient: ...

    @property
    def trusted_keys(self) -> Trust: ...

    @property
    def operator_public_key(self) -> str: ...

    def now(self) -> float: ...

    def verify_and_store_trusted_keys(self, newer: tuple[bytes, ...]) -> None: ...


def _with_stop_orders(prefixes: Iterable[str]) -> Iterator[str]:
    """Add the orders of `edgectl stop` and `scale`, which change what deployments run."""
    for prefix in prefixes:
        yield prefix
        kind, _, name = prefix.partition("/")
        if kind == "deployment":
            yield f"stop/{name}"


class Snapshot:
    """The state of a fleet, of which each part is fetched when it is first needed."""

    def __init__(self, source: SnapshotSource, store: TrustStore, notify: Notify) -> None:
        """Fetch nothing yet. ``notify`` receives the warnings about documents."""
        self.ledger = store.ledger
        """The documents that have been verified so far."""
        self.problems: list[str] = []
        """The warnings about documents from the hub that were rejected or are missing."""
        self.rejected: dict[str, Rejection] = {}
        """Document name → why the hub's newest version failed verification."""
        self.boxes: dict[str, Secret] = {}
        """Secret name → the copy of the secret that is encrypted for this machine's operator."""
        self.box_signers: dict[str, frozenset[str]] = {}
        """Secret name → the keys that signed the hub's envelope of that copy."""
        self.planned_values: Mapping[str, Mapping[str, str]] = {}
        """Site → the values that this command signs before its deployments."""
        self._source = source
        self._store = store
        self._notify = notify
        self._reported: set[str] = set()
        self.refresh()

    def refresh(self) -> None:
        """Fetch each part again when it is next needed."""
        self._has_trusted_keys = False
        self._has_restricted_keys = False
        self._problems_by_prefix: dict[str, list[str]] = {}
        self._hub_info: HubWord | None = None
        self.refresh_rows()

    def refresh_rows(self) -> None:
        """Fetch the status of devices and replicas again when it is next needed."""
        self._nodes: tuple[NodeRow, ...] | None = None
        self._replicas: dict[str, tuple[ReplicaRow, ...]] = {}
        self._views: tuple[object, tuple[NodeView, ...]] | None = None

    def hub_info(self) -> HubWord:
        """Return the hub's version, key and addresses."""
        if self._hub_info is None:
            self._hub_info = self._source.hub.info()
        return self._hub_info

    def nodes(self) -> tuple[NodeRow, ...]:
        """Return all devices as the hub sees them."""
        if self._nodes is None:
            self._nodes = self._source.hub.nodes()
        return self._nodes

    def replicas(self, deployment: str = "") -> tuple[ReplicaRow, ...]:
        """Return all replicas, or one deployment's, as the hub sees them."""
        if deployment not in self._replicas:
            self._replicas[deployment] = self._source.hub.replicas(deployment)
        return self._replicas[deployment]

    def status(self) -> FleetStatus:
        """Return all devices and replicas."""
        return FleetStatus(nodes=self.nodes(), replicas=self.replicas())

    def scheduler_views(self, rows: FleetStatus) -> tuple[NodeView, ...]:
        """Return the scheduler's view of the devices, with the labels that this command adds."""
        inputs = (self.ledger.revision, rows.nodes)
        if self._views is None or self._views[0] != inputs:
            self._views = inputs, device_rows.scheduler_views(rows.nodes, self.ledger)
        views = device_rows.with_site_values(self._views[1], self.planned_values)
        return device_rows.with_extra_labels(views, rows.labels)

    def site_values(self) -> Mapping[str, Mapping[str, str]]:
        """Return the values in each site's record, with the changes that this command signs."""
        records = self.documents("record/").newest(SiteRecord)
        return {site: each.texts for site, each in records.items()} | dict(self.planned_values)

    def trusted_keys(self) -> Trust:
        """Return the newest list of operator and hub keys; raise `TrustError` for a forgery."""
        source = self._source
        if not self._has_trusted_keys:
            if updates := source.hub.get_trusted_key_updates(source.trusted_keys.version):
                source.verify_and_store_trusted_keys(updates)
                self._has_restricted_keys = False
            self._has_trusted_keys = True
        return source.trusted_keys

    def restricted_keys(self) -> Mapping[str, RestrictedKey]:
        """Return the deploy keys and read-only operators, by public key."""
        if not self._has_restricted_keys:
            self._fetch_restricted_keys()
        return self.ledger.restricted_keys

    def documents(self, *prefixes: str, warn: bool = True) -> Ledger:
        """Return the ledger, with the documents that have these name prefixes, verified in order.

        Without ``warn``, rejected and missing documents are only added to `problems`.
        """
        self.trusted_keys()
        loaded = self._problems_by_prefix
        problems: list[str] = []
        for prefix in _with_stop_orders(prefixes):
            if not prefix.startswith(tuple(loaded)):
                loaded[prefix] = self.fetch(prefix)
            problems += loaded.get(prefix, ())
        if "node/" in loaded and "record/" not in loaded and self._needs_records():
            loaded["record/"] = self.fetch("record/")
            problems += loaded["record/"]
        if warn:
            self._report([*loaded.get(RESTRICTED_KEYS_STREAM, ()), *problems])
        return self.ledger

    def _needs_records(self) -> bool:
        """Return whether the sites' values decide where a loaded deployment can run."""
        deployments = self.ledger.deployments.values()
        return any(substitution.site_keys(e) for each in deployments for e in each.workloads)

    def devices(self) -> dict[str, EnrolledDevice]:
        """Return the enrolled devices that are not revoked, by name."""
        ledger = self.documents(*DEVICE_DOCUMENT_PREFIXES)
        return {each.name: each for each in approval.list_enrolled_devices(ledger)}

    def sites(self) -> set[str]:
        """Return the names of the fleet's sites, including those without a device."""
        self.documents(*DEVICE_DOCUMENT_PREFIXES, warn=False)
        ledger = self.documents("record/")
        # A device or a record counts even if this machine cannot verify its documents.
        unverified = (e.removeprefix("record/") for e in self.rejected if e.startswith("record/"))
        listed = {each.site for each in self.nodes() if each.site}.union(unverified)
        return existing_sites(ledger) | (listed - removed_sites(ledger))

    def secrets(self, prefix: str = "") -> Ledger:
        """Return the ledger, with all devices and the secrets whose names start with ``prefix``."""
        return self.documents(*DEVICE_DOCUMENT_PREFIXES, f"secret/{prefix}")

    def deployments(self) -> Mapping[str, Deployment]:
        """Return the newest verified revision of each deployment, with the counts of `scale`.

        A new revision must be built from `deployment` or `require_deployment` instead.
        """
        return self.documents("deployment/").deployments

    def deployment(self, name: str) -> Deployment | None:
        """Return a deployment's newest verified revision as signed, without fetching all others."""
        return self.documents(f"deployment/{name}").signed_deployments.get(name)

    def require_deployment(self, name: str) -> Deployment:
        """Return a deployment's newest revision; raise if there is none, or it is unverified."""
        if revision := self.unverified_deployment(name):
            problem = f"deployment {name!r} exists, but revision {revision.version} cannot be"
            why = rejections.explain_rejection(self.rejected[revision.stream])
            raise CommandExit(ExitCode.NOT_ALLOWED, f"{problem} verified: {why}")
        if revision := self.deployment(name):
            return revision
        raise not_found(f"cannot find deployment {name!r}; see `edgectl get deployments`")

    def require_unchanged(self, newest: Deployment, problem: str) -> None:
        """Refresh; raise, beginning with ``problem``, if another revision was signed meanwhile."""
        self.refresh()
        if self.documents("deployment/").signed_deployments.get(newest.name) != newest:
            why = "someone changed it meanwhile; run the command again"
            raise CommandExit(ExitCode.OVERTAKEN, f"{problem}: {why}")

    def unverified_deployment(self, name: str) -> Deployment | None:
        """Return a deployment's newest revision if it is authentic, but was rejected.

        A thief may have signed it: show it or compare it, but never sign its content.
        """
        stream = f"deployment/{name}"
        ledger = self.documents(stream, warn=False)
        document = rejections.unverified_document(stream, self.rejected, ledger)
        return document if isinstance(document, Deployment) else None

    def newest_revision(self, name: str) -> Deployment | None:
        """Return the revision that a deploy replaces, which may be an `unverified_deployment`."""
        return self.unverified_deployment(name) or self.ledger.signed_deployments.get(name)

    def fetch_enrolment(self, node: str) -> None:
        """Fetch the enrolment of a device, which may have joined while the command was running."""
        self.trusted_keys()  # a new operator may have signed its join token
        if device := self.ledger.names.get(node):
            self._report(self.fetch("voucher/", "revocation", f"member/{device}"))
        if not device or self.ledger.is_revoked(device):  # a replacement takes over the name
            self._report(self.fetch(*DEVICE_DOCUMENT_PREFIXES))

    def fetch(self, *prefixes: str) -> list[str]:
        """Fetch documents now, verify them with the keys known so far, and return the problems.

        Use `documents`, except to save a remote call the request for the trusted keys.
        """
        problems = []
        for prefix in prefixes:
            rejected, missing = self._verify_listing(prefix)
            problems += self._describe(rejected)
            problems += filter(None, map(self._describe_missing, missing))
        self._add_problems(problems)
        return problems

    def _describe_missing(self, stream: str) -> str:
        """Return a warning that the hub no longer has a document that this machine saw earlier.

        ``stream`` is the document's name. Returns "" for a revoked join token, which is not missed.
        """
        problem = f"the hub no longer has {stream}, which this machine saw earlier"
        cause = "the hub was restored from a backup, or is hiding the document"
        kind, _, name = stream.partition("/")
        if kind == "record" and not self._is_in_scope(name):
            return ""  # the operator's scope was narrowed
        if kind != "voucher":
            return f"{problem}: {cause}"
        if name in self.documents("revocation", warn=False).closed:
            return ""
        # A join file contains its token, so the loss does not invalidate it.
        advice = f"if no device has joined with it, run `edgectl token revoke {name}`"
        return f"{problem}: {cause}; its join file may still work; {advice}"

    def _is_in_scope(self, site: str) -> bool:
        return bool(select_in_scope(self.ledger, self._source.operator_public_key, [site]))

    def _fetch_restricted_keys(self) -> None:
        for data in self._source.hub.get_restricted_keys():
            verdict = self._store.verify_and_store_document(data, self._source.now())
            if isinstance(verdict, Refused):
                problems = self._describe([self._record_rejection(data, verdict)])
                self._problems_by_prefix[RESTRICTED_KEYS_STREAM] = problems
                self._add_problems(problems)
        self._has_restricted_keys = True

    def _verify_listing(self, prefix: str) -> tuple[list[Rejection], tuple[str, ...]]:
        """Verify the hub's documents with this name prefix; return the rejected and missing ones.

        A prefetched listing can be older than what a parallel command has saved in the trust store
        since. So a listing that looks outdated is requested once more.
        """

        def verify_all() -> tuple[list[Rejection], tuple[str, ...]]:
            listing = self._source.hub.list_signed_documents(prefix)
            envelopes = self._store.signatures.check_ahead(listing)
            rejected = list(filter(None, map(self._verify, envelopes)))
            return rejected, self._store.documents_missing_from_hub(prefix)

        rejected_before = dict(self.rejected)
        versions_before = dict(self._store.used_versions)
        rejected, missing = verify_all()
        is_outdated = any(each.verdict.reason == "rolled-back" for each in rejected)
        if not (is_outdated or missing):
            return rejected, missing
        self.rejected = rejected_before
        self._store.used_versions = versions_before
        return verify_all()

    def _verify(self, data: bytes) -> Rejection | None:
        verify = missed_handovers.verify_after_catching_up
        verdict = verify(self._store, self._source.hub, data, self._source.now())
        if isinstance(verdict, Refused) and verdict.kind == "deployment":
            self._fetch_restricted_keys()  # only a release needs them, so most deploys skip this
            verdict = verify(self._store, self._source.hub, data, self._source.now())
        if isinstance(verdict, Refused):
            return self._record_rejection(data, verdict)
        box = verdict.document
        if not isinstance(box, Secret):
            return None
        if box.recipient == f"operator:{self._source.operator_public_key}":
            self.boxes[box.name] = box
            self.box_signers[box.name] = verdict.signers
            if box.is_removed:
                del self.boxes[box.name]
        return None

    def _record_rejection(self, data: bytes, verdict: Refused) -> Rejection:
        self._store.record_rejected_document(data)
        rejection = rejections.examine_rejection(data, verdict, self.ledger)
        if rejection.document is not None:
            self.rejected[rejection.document.stream] = rejection
        return rejection

    def _describe(self, rejected: Iterable[Rejection]) -> list[str]:
        now = self._source.now()
        warnings = (rejections.format_warning(e, self.rejected, self.ledger, now) for e in rejected)
        return list(filter(None, warnings))

    def _add_problems(self, problems: Iterable[str]) -> None:
        self.problems = list(dict.fromkeys((*self.problems, *problems)))

    def _report(self, problems: Iterable[str]) -> None:
        new = [each for each in dict.fromkeys(problems) if each not in self._reported]
        self._reported.update(new)
        for problem in new[:MAX_WARNINGS_SHOWN]:
            self._notify(f"warning: {problem}")
        if (more := len(new) - MAX_WARNINGS_SHOWN) > 0:
            self._notify(f"warning: and {more} more similar warnings")
