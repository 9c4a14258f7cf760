"""Builds the documents that deliver each secret to every device that needs it.

Each unapproved recipient device gets an approval. Each device or operator that lacks the secret's
newest version gets an encrypted copy. This operator's own copy is decrypted only when a new copy
has to be made.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

from msgspec import Struct, field
from msgspec.structs import replace

from edge.documents import Deployment, Document, Node, Secret
from edge.errors import TrustError
from edge.placement import NodeView
from edge.secrets import secret_values
from edge.tools.ctl.fleet import approval, rejections
from edge.tools.ctl.fleet.approval import EnrolledDevice
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.rollout import old_revisions
from edge.tools.ctl.secrets import approval_prompt, recipients, sealed, targets
from edge.tools.ctl.secrets.eligibility import REASON_UNAPPROVED, SecretEligibility, ValueRecipients
from edge.tools.ctl.secrets.sealed import PlainSecret
from edge.util.text_utils import join_truncated, pluralise
lazy from edge.tools.ctl.secrets import sharing

NO_OWN_COPY = "its newest version was not encrypted for you"
NO_OWN_COPY_HINT = "ask the operator who set it to run `edgectl secret sync`, or set it again"


class SecretChanges(Struct, kw_only=True):
    """The device approvals and encrypted secrets to submit, in order, with notes for the user."""

    documents: list[Document] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    approval_notes: list[str] = field(default_factory=list)
    """Those of `notes` that name one approved device each."""
    missing: list[str] = field(default_factory=list)
    """The full name of each value that the deployment needs but that was never set."""
    sealed: dict[str, frozenset[str]] = field(default_factory=dict)
    """Secret (``deployment/name``) → the devices that will have an encrypted copy."""
    to_approve: frozenset[str] = frozenset()
    """Devices that the user will be asked to approve."""
    to_send: dict[str, list[str]] = field(default_factory=dict)
    """In a preview: stored value → the devices that need its newest version and lack it."""
    denied: dict[str, dict[str, str]] = field(default_factory=dict)
    """Secret (``deployment/name``) → {device → why it does not get this needed secret}."""

    def extend(self, other: SecretChanges) -> None:
        """Append the documents and notes of ``other``."""
        self.documents += other.documents
        self.notes += other.notes
        self.approval_notes += other.approval_notes

    def record_recipients(self, name: str, needed: ValueRecipients) -> None:
        """Record which devices get a value, and which are denied it."""
        self.sealed[name] = frozenset(device.name for device in needed.devices)
        self.denied[name] = needed.denied

    @property
    def newly_approved(self) -> frozenset[str]:
        """Return the devices that these changes approve, or that the user will be asked about."""
        nodes = (each for each in self.documents if isinstance(each, Node))
        return self.to_approve | {each.name for each in nodes if each.approval_mark is None}

    @property
    def unapproved_devices(self) -> set[str]:
        """Return the devices that lack a secret only because they are not approved."""
        denials = (each for nodes in self.denied.values() for each in nodes.items())
        return {node for node, why in denials if why == REASON_UNAPPROVED}


def require_delivered(*parts: SecretChanges) -> None:
    """Raise if a device did not get a secret that it needs, and so still has any old value."""
    failures = {
        f"{node} did not get {name}: {why}"
        for part in parts
        for name, nodes in part.denied.items()
        for node, why in nodes.items()
    }
    if failures:
        details = join_truncated(sorted(failures), separator="; ")
        if unapproved := {node for part in parts for node in part.unapproved_devices}:
            advice = approval_prompt.format_approval_advice(unapproved)
            details += f"; {advice}, and then `edgectl secret sync`"
        raise CommandExit(ExitCode.FAILURE, f"cannot deliver secrets to every device: {details}")


class SecretDistributor(Struct, kw_only=True):
    """Encrypts secrets for the devices that need them, approving each device only once."""

    holders: SecretEligibility
    approved: set[str] = field(default_factory=set)
    """The IDs of the devices that this command has already approved."""
    given: Mapping[str, bytes] = field(default_factory=dict)
    """Secret name → value, for the secrets that a Compose file supplies with the deploy."""
    handed_over: frozenset[str] = frozenset()
    """The secrets that come from another scope, which `scope_change` encrypts."""

    def seal_for_deployment(self, deployment: Deployment) -> SecretChanges:
        """Return the device approvals and encrypted secret copies that a deployment still needs."""
        changes = SecretChanges(notes=list(recipients.self_reported_label_errors(deployment)))
        existing = self._existing(deployment)
        if existing:
            _require_verified_hosts(self._fleet, deployment.name)
        self.holders.prompt_for_recipients(deployment, map(_short_name, existing))
        needed = self._recipients(changes, deployment, existing)
        scope = deployment.scope
        for name in sorted(existing):
            if _short_name(name) in self.handed_over:
                continue
            devices = needed.get(name, ValueRecipients()).devices
            keys = self.recipient_keys(devices, scope)
            heads = self._versions(name, scope)
            newest = sealed.newest_secret_version(heads)
            lacking = sealed.recipients_missing_version(heads, newest, keys)
            self._approve(changes, devices, scope)
            if (new := self._new_value(name, scope)) is not None:
                self._seal(changes, new, keys)
            elif lacking:
                value = self.decrypt_value(name, scope)
                self._seal(changes, value, {each: keys[each] for each in lacking})
        changes.denied = {name: nodes for name, nodes in changes.denied.items() if name in existing}
        changes.notes += describe_copies(changes.documents)
        return changes

    def preview_secret_recipients(self, deployment: Deployment) -> SecretChanges:
        """Predict which secrets a deploy would encrypt for which devices, without decrypting."""
        changes = SecretChanges(notes=list(recipients.self_reported_label_errors(deployment)))
        existing = self._existing(deployment)
        if self._is_delivered_everywhere(deployment, existing):  # choosing recipients is slow
            return changes
        scope = deployment.scope
        new = set()
        for name, needed in self._recipients(changes, deployment, existing).items():
            if name in existing:
                new |= {d.name for d in needed.devices if self.holders.needs_approval(d, scope)}
                versions = self._versions(name, scope)
                newest = sealed.newest_secret_version(versions)
                if lacking := [e.name for e in needed.devices if versions.get(e.id, 0) < newest]:
                    changes.to_send[name] = lacking
            if _short_name(name) in self.given and not self._newest_version(name, scope):
                changes.notes.append(f"will set secret {name}")
        changes.to_approve = frozenset(new)
        if new:
            changes.notes.append(f"will ask you to approve {join_truncated(sorted(new))}")
        return changes

    def _is_delivered_everywhere(self, deployment: Deployment, existing: set[str]) -> bool:
        """Return whether each device that may run a workload is approved, and has its values."""
        used = {f"{deployment.name}/{each}" for each in recipients.secret_names(deployment)}
        if self.given or self.handed_over or used != set(map(secret_values.secret_of, existing)):
            return False
        hosts = {row.node for row in self.holders.rows.replicas if row.node}
        if self.holders.untrusted or not hosts <= self.holders.members.keys():
            return False
        stored = {name: self._versions(name, deployment.scope) for name in existing}
        newest = {name: sealed.newest_secret_version(each) for name, each in stored.items()}
        users = secret_values.workloads_by_secret(deployment.name, deployment.workloads)
        for device in self.holders.members.values():
            is_approved = not self.holders.needs_approval(device, deployment.scope)
            for (secret, per), workloads in users.items():
                name = secret_values.value_on_device(secret, per, device.site, device.name)
                if is_approved and name in existing and stored[name].get(device.id) == newest[name]:
                    continue
                if any(recipients.may_run_workload(each, device) for each in workloads):
                    return False
        return True

    def seal_values(
        self, values: Sequence[PlainSecret], deployment: Deployment | None
    ) -> SecretChanges:
        """Encrypt values of one secret for the devices and operators that lack these versions."""
        changes = SecretChanges()
        needed = {}
        if deployment is not None and values:
            names = [_short_name(value.name) for value in values]
            self.holders.prompt_for_recipients(deployment, names)
            needed = self.holders.recipients_by_value(deployment, secret_values.secret_of(names[0]))
            self._add_held_sites(deployment, secret_values.secret_of(names[0]), needed)
            changes.notes += self._add_offline_standbys(deployment, values, needed)
        for value in values:
            own = needed.get(value.name, ValueRecipients())
            changes.record_recipients(value.name, own)
            changes.extend(self.share_with_missing_recipients(value, own.devices))
        changes.notes += describe_copies(changes.documents)
        return changes

    def _add_held_sites(
        self, deployment: Deployment, secret: str, needed: dict[str, ValueRecipients]
    ) -> None:
        """Add the devices that need a secret for the revision on which their site is held."""
        for revision in old_revisions.fetch_held(self._fleet, deployment):
            for name, held in self.holders.recipients_by_value(revision, secret).items():
                devices = needed.setdefault(name, ValueRecipients()).devices
                devices += [each for each in held.devices if each not in devices]

    def _add_offline_standbys(
        self,
        deployment: Deployment,
        values: Sequence[PlainSecret],
        needed: dict[str, ValueRecipients],
    ) -> list[str]:
        """Add offline devices that have a secret's previous value to the recipients of the new one.

        They would otherwise come back, and take a replica over with the old value. ``needed`` maps
        each value's name to its recipients, and is changed in place. Returns warnings that name the
        offline devices which get the value late, or not at all.
        """
        secret = secret_values.secret_of(_short_name(values[0].name))
        offline = self.holders.offline_candidates(deployment, secret)
        delayed = set()
        skipped = set()
        for value in values:
            versions = self._versions(value.name, value.scope)
            newest = sealed.newest_secret_version(versions)
            devices = needed.setdefault(value.name, ValueRecipients()).devices
            for device in (e for e in offline.get(value.name, ()) if e not in devices):
                if not newest or versions.get(device.id) != newest:
                    skipped.add(device.name)
                elif value.version > newest:
                    devices.append(device)
                    delayed.add(device.name)
        if skipped:
            skipped &= self.holders.skipped_standbys(deployment, secret)
        warnings = []
        if names := join_truncated(sorted(delayed)):
            advice = "if one is lost, revoke it and set another value"
            warnings.append(f"offline standbys get the value on reconnecting: {names}; {advice}")
        if names := join_truncated(sorted(skipped)):
            advice = "run `edgectl secret sync` when they are back"
            warnings.append(f"offline standbys did not get the value: {names}; {advice}")
        return [f"warning: {each}" for each in warnings]

    def seal_stored_values(
        self, names: Sequence[str], scope: str, deployment: Deployment | None
    ) -> SecretChanges:
        """Like `seal_values`, but report the values that this operator has no copy of."""
        values = [self.decrypt_value(e, scope) for e in names if self._own_copy(e, scope)]
        changes = self.seal_values(values, deployment)
        unreadable = [name for name in names if not self._own_copy(name, scope)]
        if not unreadable:
            return changes
        title = targets.describe_values(unreadable)
        changes.notes.append(f"warning: cannot send {title}: {NO_OWN_COPY}; {NO_OWN_COPY_HINT}")
        secret = secret_values.secret_of(_short_name(names[0]))
        needed = self.holders.recipients_by_value(deployment, secret) if deployment else {}
        for name in needed.keys() & unreadable:
            versions = self._versions(name, scope)
            newest = sealed.newest_secret_version(versions)
            lacking = (e.name for e in needed[name].devices if versions.get(e.id, 0) < newest)
            changes.denied[name] = needed[name].denied | dict.fromkeys(lacking, NO_OWN_COPY)
        return changes

    def share_with_missing_recipients(
        self, value: PlainSecret, devices: Iterable[EnrolledDevice], title: str = ""
    ) -> SecretChanges:
        """Encrypt a secret's current value for the devices and operators that lack a copy.

        With a ``title`` for the value, a note counts the new copies.
        """
        changes = SecretChanges()
        known = tuple(devices)
        keys = self.recipient_keys(known, value.scope)
        heads = self._versions(value.name, value.scope)
        lacking = sealed.recipients_missing_version(heads, value.version, keys)
        self._approve(changes, known, value.scope)
        if lacking:
            self._seal(changes, value, {each: keys[each] for each in lacking})
        if lacking and title:
            changes.notes.append(_sealed_note(title, lacking))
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

    def _existing(self, deployment: Deployment) -> set[str]:
        """Return the full names of the values that the deployment's secrets have."""
        existing = set()
        for secret in recipients.secret_names(deployment):
            full = f"{deployment.name}/{secret}"
            per = secret_values.declared_per(deployment.workloads, secret)
            if secret in self.given and not per:
                existing.add(full)
            for name in sealed.stored_values(self._fleet.ledger, full, per):
                is_handed_over = _short_name(name) in self.handed_over
                if is_handed_over or self._newest_version(name, deployment.scope):
                    existing.add(name)
        return existing

    def _recipients(
        self, changes: SecretChanges, deployment: Deployment, existing: set[str]
    ) -> dict[str, ValueRecipients]:
        """Return the recipients of each needed value; record them, and the missing values."""
        needed: dict[str, ValueRecipients] = {}
        for secret in recipients.secret_names(deployment):
            needed |= self.holders.recipients_by_value(deployment, secret)
        for name, value_recipients in needed.items():
            changes.record_recipients(name, value_recipients)
        changes.missing = sorted(needed.keys() - existing)
        stored = self._fleet.ledger.secrets
        foreign = (e for e in changes.missing if sealed.newest_secret_version(stored.get(e, {})))
        for title in targets.describe_missing(foreign):
            changes.notes.append(sealed.wrong_scope_message(title, deployment.scope))
        return needed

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
            note = f"approved {device.name} ({device.id})"
            changes.notes.append(note)
            changes.approval_notes.append(note)

    def _seal(self, changes: SecretChanges, value: PlainSecret, keys: dict[str, str]) -> None:
        signer = self._fleet.operator_key.signer
        now = self._fleet.now()
        changes.documents += sealed.seal_secret(value, keys, signer, now)

    def _new_value(self, name: str, scope: str) -> PlainSecret | None:
        """Return the secret value supplied with this deploy, None if the value is unchanged."""
        content = self.given.get(_short_name(name))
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

    def _own_copy(self, name: str, scope: str) -> Secret | None:
        box = self._fleet.snapshot.boxes.get(name)
        if box is None or box.version < self._newest_version(name, scope) or box.scope != scope:
            return None
        return box

    def decrypt_value(self, name: str, scope: str) -> PlainSecret:
        """Return a secret's newest value, by decrypting this operator's own copy."""
        fleet = self._fleet
        version = self._newest_version(name, scope)
        box = self._own_copy(name, scope)
        if box is None:
            problem = f"cannot decrypt secret {name}: {NO_OWN_COPY}"
            raise TrustError("not-sealed-to-us", f"{problem}; {NO_OWN_COPY_HINT}")
        value = sharing.decrypt_own_copy(fleet, box)
        return PlainSecret(fleet=box.fleet, name=name, version=version, content=value, scope=scope)


def _short_name(name: str) -> str:
    return name.partition("/")[2]


def describe_copies(documents: Iterable[Document]) -> Iterator[str]:
    """Yield one note for each secret of which these documents hold new copies."""
    copies: dict[str, list[str]] = {}
    for document in documents:
        if isinstance(document, Secret):
            copies.setdefault(document.name, []).append(document.recipient)
    for names in secret_values.group_by_secret(copies).values():
        receivers = (recipient for name in names for recipient in copies[name])
        yield _sealed_note(targets.describe_values(names), receivers)


def _sealed_note(title: str, receivers: Iterable[str]) -> str:
    count = sum(not each.startswith(sealed.OPERATOR_PREFIX) for each in receivers)
    return f"encrypted {title} for {pluralise(count, 'device')}"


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
    prefix = f"secret/{name}/"
    streams = fleet.store.used_versions.items()
    rejected = ((e.removeprefix(prefix), version) for e, version in streams if e.startswith(prefix))
    copies = (*verified.items(), *rejected)
    return max((version for device, version in copies if device in fleet.ledger.members), default=0)


def devices_after_changes(
    views: Iterable[NodeView], changes: SecretChanges
) -> tuple[NodeView, ...]:
    """Return the devices as the hub will see them once the secret changes are submitted.

    A secret that was never set counts as delivered, because the user only has to set it.
    """
    approved = changes.newly_approved
    if not (approved or changes.sealed or changes.missing):
        return tuple(views)
    result = []
    held: dict[str, list[str]] = {}
    for name, holders in changes.sealed.items():
        for node in holders:
            held.setdefault(node, []).append(name)
    missing = set(changes.missing)
    incomplete = secret_values.group_by_secret(missing)
    for view in views:
        own = {secret_values.value_on_device(*each, view.site, view.name) for each in incomplete}
        secrets = view.sealed.union(held.get(view.name, ()), own & missing)
        result.append(replace(view, sealed=secrets, ready=view.ready or view.name in approved))
    return tuple(result)
