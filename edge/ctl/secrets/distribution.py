"""Builds the documents that deliver each secret to every device that needs it.

Each unapproved recipient device gets an approval. Each device or operator that lacks the secret's
newest version gets an encrypted copy. This operator's own copy is decrypted only when a new copy
has to be made.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress

from msgspec import Struct, field
from msgspec.structs import replace

from edge import trust
from edge.ctl.fleet import approval, rejections
from edge.ctl.fleet.approval import EnrolledDevice
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.secrets import recipients, sealed
from edge.ctl.secrets.eligibility import REASON_UNAPPROVED, SecretEligibility
from edge.ctl.secrets.sealed import PlainSecret
from edge.documents import Deployment, Document, Node
from edge.errors import TrustError
from edge.placement import NodeView
from edge.text_utils import pluralise


class SecretChanges(Struct, kw_only=True):
    """The device approvals and encrypted secrets to submit, in order, with notes for the user."""

    documents: list[Document] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    missing: list[str] = field(default_factory=list)
    """The ``deployment/name`` of each secret that the deployment uses but that was never set."""
    sealed: dict[str, frozenset[str]] = field(default_factory=dict)
    """Secret (``deployment/name``) → the devices that will have an encrypted copy."""
    to_approve: frozenset[str] = frozenset()
    """Devices that the user will be asked to approve."""
    denied: dict[str, dict[str, str]] = field(default_factory=dict)
    """Secret (``deployment/name``) → {device → why it does not get this needed secret}."""

    def extend(self, other: "SecretChanges") -> None:
        """Append the documents and notes of ``other``."""
        self.documents += other.documents
        self.notes += other.notes

    @property
    def newly_approved(self) -> frozenset[str]:
        """Return the devices that these changes approve, or that the user will be asked about."""
        nodes = (each for each in self.documents if isinstance(each, Node))
        return self.to_approve | {each.name for each in nodes if each.approval_mark is None}

    @property
    def has_device_awaiting_approval(self) -> bool:
        """Whether a device lacks a secret only because it is not approved."""
        return any(REASON_UNAPPROVED in nodes.values() for nodes in self.denied.values())


class SecretDistributor(Struct, kw_only=True):
    """Encrypts secrets for the devices that need them, approving each device only once."""

    holders: SecretEligibility
    approved: set[str] = field(default_factory=set)
    """The IDs of the devices that this command has already approved."""
    given: Mapping[str, bytes] = field(default_factory=dict)
    """Secret name → value, for the secrets that a Compose file supplies with the deploy."""
    handed_over: tuple[str, ...] = ()
    """The secrets that come from another scope; `edge.ctl.secrets.handover` encrypts them."""

    def seal_for_deployment(self, deployment: Deployment) -> SecretChanges:
        """Return the device approvals and encrypted secret copies that a deployment still needs."""
        changes = SecretChanges(notes=list(recipients.self_reported_label_errors(deployment)))
        existing = self._existing(changes, deployment)
        if existing:
            _require_verified_hosts(self._fleet, deployment.name)
        self.holders.prompt_for_recipients(deployment, existing)
        for name in existing:
            full = f"{deployment.name}/{name}"
            devices = self._recipients(changes, deployment, name)
            if name in self.handed_over:
                continue
            heads = self._versions(full, deployment.scope)
            keys = self.recipient_keys(devices, deployment.scope)
            newest = sealed.newest_secret_version(heads)
            lacking = sealed.recipients_missing_version(heads, newest, keys)
            self._approve(changes, devices, deployment.scope)
            if (new := self._new_value(full, deployment.scope)) is not None:
                self._seal(changes, new, keys)
            elif lacking:
                value = self.decrypt_value(full, deployment.scope)
                self._seal(changes, value, {each: keys[each] for each in lacking})
        return changes

    def preview_secret_recipients(self, deployment: Deployment) -> SecretChanges:
        """Predict which secrets a deploy would encrypt for which devices, without decrypting."""
        changes = SecretChanges(notes=list(recipients.self_reported_label_errors(deployment)))
        existing = self._existing(changes, deployment)
        new = set()
        for name in recipients.secret_names(deployment):
            devices = self._recipients(changes, deployment, name)
            if name in existing:
                new |= {d.name for d in devices if self.holders.needs_approval(d, deployment.scope)}
            full = f"{deployment.name}/{name}"
            if name in self.given and not self._newest_version(full, deployment.scope):
                changes.notes.append(f"will set secret {full}")
        changes.to_approve = frozenset(new)
        changes.notes += [f"will ask you to approve {name}" for name in sorted(new)]
        return changes

    def seal_new_value(
        self, value: PlainSecret, deployment: Deployment | None, name: str
    ) -> SecretChanges:
        """Encrypt a secret's new value for every device and operator that should have it."""
        changes = SecretChanges()
        devices = self._recipients(changes, deployment, name) if deployment else ()
        self._approve(changes, devices, value.scope)
        self._seal(changes, value, self.recipient_keys(devices, value.scope))
        return changes

    def share_with_missing_recipients(
        self, value: PlainSecret, devices: Iterable[EnrolledDevice], title: str
    ) -> SecretChanges:
        """Encrypt a secret's current value for the devices and operators that lack a copy."""
        changes = SecretChanges()
        known = tuple(devices)
        keys = self.recipient_keys(known, value.scope)
        heads = self._versions(value.name, value.scope)
        lacking = sealed.recipients_missing_version(heads, value.version, keys)
        self._approve(changes, known, value.scope)
        if lacking:
            self._seal(changes, value, {each: keys[each] for each in lacking}, title)
        return changes

    def approve_pending_devices(self) -> SecretChanges:
        """Return an approval for every unapproved device, if the user confirms."""
        changes = SecretChanges()
        newcomers = self.holders.unapproved_devices()
        self.holders.prompt_for_approval(newcomers)
        known = (each for each in newcomers if each.id in self.holders.admitted)
        self._approve(changes, known, "")
        return changes

    def recipient_keys(self, devices: Iterable[EnrolledDevice], scope: str) -> dict[str, str]:
        """Return the public encryption keys of these devices and of the permitted operators."""
        keys = {each.id: each.enrolled.member.keys.seal for each in devices}
        fleet = self._fleet
        return keys | sealed.operator_keys(fleet.trusted_keys, scope, fleet.now())

    def _versions(self, name: str, scope: str) -> dict[str, int]:
        return sealed.secret_versions_by_recipient(self._fleet.ledger, name, scope)

    def _newest_version(self, name: str, scope: str) -> int:
        return sealed.newest_secret_version(self._versions(name, scope))

    @property
    def _fleet(self) -> Fleet:
        return self.holders.fleet

    def _existing(self, changes: SecretChanges, deployment: Deployment) -> tuple[str, ...]:
        """Return the deployment's secrets that have a value; note the others in ``changes``."""
        existing = []
        ledger = self._fleet.ledger
        for name in recipients.secret_names(deployment):
            full = f"{deployment.name}/{name}"
            is_supplied = name in self.given or name in self.handed_over
            if is_supplied or self._newest_version(full, deployment.scope):
                existing.append(name)
                continue
            changes.missing.append(full)
            if sealed.newest_secret_version(ledger.secrets.get(full, {})):
                changes.notes.append(sealed.wrong_scope_message(full, deployment.scope))
        return tuple(existing)

    def _recipients(
        self, changes: SecretChanges, deployment: Deployment, name: str
    ) -> tuple[EnrolledDevice, ...]:
        """Return a secret's recipients, and record the devices that are denied it."""
        devices = self.holders.devices_receiving_secret(deployment, name)
        full = f"{deployment.name}/{name}"
        changes.sealed[full] = frozenset(device.name for device in devices)
        changes.denied[full] = self.holders.devices_denied_secret(deployment, name, devices)
        return devices

    def _approve(
        self, changes: SecretChanges, devices: Iterable[EnrolledDevice], scope: str
    ) -> None:
        for device in devices:
            if not self.holders.needs_approval(device, scope) or device.id in self.approved:
                continue
            self.approved.add(device.id)
            version = self._fleet.store.next_document_version(f"node/{device.id}")
            now = self._fleet.now()
            limit = self.holders.permission_scope_to_approve(device)
            changes.documents.append(approval.build_device_approval(device, version, limit, now))
            changes.notes.append(f"approved {device.name} ({device.id})")

    def _seal(
        self, changes: SecretChanges, value: PlainSecret, keys: dict[str, str], title: str = ""
    ) -> None:
        signer = self._fleet.operator_key.signer
        now = self._fleet.now()
        changes.documents += sealed.seal_secret(value, keys, signer, now)
        count = sum(not recipient.startswith(sealed.OPERATOR_PREFIX) for recipient in keys)
        changes.notes.append(f"sealed {title or value.name} for {pluralise(count, 'device')}")

    def _new_value(self, name: str, scope: str) -> PlainSecret | None:
        """Return the secret value supplied with this deploy, None if the value is unchanged."""
        content = self.given.get(name.partition("/")[2])
        if content is None:
            return None
        fleet = self._fleet
        if self._newest_version(name, scope):
            with suppress(TrustError):  # if it cannot be decrypted, set it again
                if self.decrypt_value(name, scope).content == content:
                    return None
        version = fleet.store.next_secret_version(name)
        content = sealed.check_secret_size(content)
        return PlainSecret(
            fleet=fleet.context.fleet, name=name, version=version, content=content, scope=scope
        )

    def decrypt_value(self, name: str, scope: str) -> PlainSecret:
        """Return a secret's newest value, by decrypting this operator's own copy."""
        fleet = self._fleet
        version = self._newest_version(name, scope)
        box = fleet.snapshot.boxes.get(name)
        if box is None or box.version < version or box.scope != scope:
            problem = f"cannot decrypt secret {name}: its newest version was not encrypted for you"
            advice = "ask the operator who set it to run `edgectl secret sync`, or set it again"
            raise TrustError("not-sealed-to-us", f"{problem}; {advice}")
        value = trust.open_secret(box, fleet.operator_key.opener, fleet.ledger)
        return PlainSecret(fleet=box.fleet, name=name, version=version, content=value, scope=scope)


def _require_verified_hosts(fleet: Fleet, deployment: str) -> None:
    """Raise if a deployment's devices would silently keep old secrets for lack of verification."""
    tokens = rejections.lapsed_enrolments(fleet.snapshot.rejected, fleet.ledger)
    if not tokens:
        return
    for row in fleet.snapshot.replicas(deployment):
        if token := tokens.get(row.node):
            problem = f"cannot send the secrets of {deployment} to {row.node}"
            why = f"its join token cannot be verified: {rejections.explain_rejection(token)}"
            raise TrustError("unknown-voucher", f"{problem}, because {why}")


def newest_version_on_devices(fleet: Fleet, name: str) -> int:
    """Return the newest version of a secret that was encrypted for any device, or 0.

    This includes the copies that a removed operator signed, because devices keep using them.
    """
    verified = fleet.ledger.secrets.get(name, {})
    rejected = fleet.store.used_versions
    versions = (
        max(verified.get(device, 0), rejected.get(f"secret/{name}/{device}", 0))
        for device in fleet.ledger.members
    )
    return max(versions, default=0)


def devices_after_changes(
    views: Iterable[NodeView], changes: SecretChanges
) -> tuple[NodeView, ...]:
    """Return the devices as the hub will see them once the secret changes are submitted.

    A secret that was never set counts as delivered, because the user only has to set it.
    """
    approved = changes.newly_approved
    result = []
    for view in views:
        held = {name for name, holders in changes.sealed.items() if view.name in holders}
        secrets = view.sealed.union(held, changes.missing)
        result.append(replace(view, sealed=secrets, ready=view.ready or view.name in approved))
    return tuple(result)
