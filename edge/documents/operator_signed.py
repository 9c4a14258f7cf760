"""Documents that operators sign: deployments, enrolment, secrets and revocations."""

from collections.abc import Mapping
from typing import Annotated, Literal

from msgspec import Meta, structs

from edge import model
from edge.documents.base import (
    Box,
    Document,
    Id,
    Ids,
    Parent,
    Recipient,
    Scheduling,
    SecretName,
    SettingsDocument,
)
from edge.model import Since
from edge.names import (
    APPROVAL_LABEL,
    NAME,
    REPLICAS_MAX,
    Counter,
    Digest,
    KeyText,
    Labels,
    Name,
    ReleaseTarget,
    Seconds,
    Short,
    Text,
    deployment_of,
    parts_of,
)
from edge.rollout.shapes import FIRST_DEVICE_ROLLOUT, Rollout

COMMAND_BODY_MAX = 16 * 1024
"""Maximum characters in a remote call's JSON arguments; larger data is streamed."""
FAILURE_TIMEOUT_MAX = 60.0
"""Seconds; the default of ``failover_after``, and the wait for a missing dependency."""
APPROVAL_PENDING = "pending"
"""The `Node.approval_mark` of a device that may run nothing until it is approved."""
EMERGENCY_SECRETS_MAX = 1024
"""Maximum secret values in an `Emergency`; a secret may have one for each site or device."""
ALL_WORKLOADS = "*"
"""In `SiteStop.workloads`, it also covers the workloads that later revisions add."""
ALL_SITES = ""
"""The `SiteStop.site` of the order for the whole fleet."""


class ImageOrigin(model.Value, frozen=True):
    """A workload's image in the manifest: its name as written, and the `Image`'s digest."""

    name: Text
    digest: Digest


def _is_strict_group(deployment: Deployment) -> bool:
    active = (each for each in deployment.workloads if each.replicas or each.every)
    return deployment.together and any(each.failover == "strict" for each in active)


class Deployment(Document, frozen=True, tag="deployment"):
    """One signed revision of a deployment, resolved from its manifest."""

    name: Name
    version: Counter
    issued_at: Seconds
    workloads: Annotated[tuple[model.Workload, ...], Meta(min_length=1, max_length=64)]
    parent: Parent = ""
    scope: Short = ""
    rollout: Rollout | None = None
    """How this revision replaces the previous one.

    None means the default rollout if there is a `fallback`, and otherwise all devices at once.
    """
    fallback: Counter = 0
    """The revision to roll back to; 0 for none."""
    set: Annotated[Short, Since(7)] = ""
    """The name of the manifest folder (`edgectl apply`) that the deployment belongs to."""
    together: Annotated[
        bool, Since(8), Since(12, called="strict failover of a group", when=_is_strict_group)
    ] = False
    """Whether all of the deployment's workloads run on one device and move together."""
    temporary: Annotated[bool, Since(11, called="--watch")] = False
    """Whether `deploy --watch` signed the revision; hubs and devices keep little of these."""
    compatible: Annotated[str, Since(11, called="0.2.0 copy")] = ""
    """This revision as Tutti 0.2.0 can read it: a signed envelope, or "" for none.

    Only `edgectl` 0.3.0 has set it (`edge.documents.stored_copies`).
    """
    grant: Annotated[str, Since(11, called="deploy_keys")] = ""
    """The operator's signed `Grant`, if a workload names deploy keys."""
    released: Annotated[
        dict[ReleaseTarget, str], Meta(max_length=64), Since(11, called="releases")
    ] = {}
    """Workload or mount → its signed `ReleasedImage`. Only a deploy key's revision has any."""
    origins: Annotated[
        dict[ReleaseTarget, ImageOrigin], Meta(max_length=64), Since(11, called="deploy_keys")
    ] = {}
    """The manifest's images of the workloads with deploy keys, so that a deploy keeps releases."""
    note: Annotated[Short, Since(11, called="--note")] = ""
    """The signer's text that is shown with the revision, such as a commit."""

    @property
    def stream(self) -> str:
        """Return the name of the deployment's revision history, which includes deletions."""
        return f"deployment/{self.name}"

    @property
    def workloads_by_name(self) -> dict[str, model.Workload]:
        """Return the revision's workloads by name."""
        return {each.name: each for each in self.workloads}

    @property
    def has_default_rollout(self) -> bool:
        """Return whether the revision goes to one device first, although it has no `rollout`.

        Release 0.6.0 accepts such a revision, but neither tests it nor rolls it back. With signed
        settings, it would roll back onto migrated data.
        """
        return self.rollout is None and self.fallback > 0

    @property
    def effective_rollout(self) -> Rollout | None:
        """Return the signed rollout settings, or those of the default rollout."""
        return FIRST_DEVICE_ROLLOUT if self.has_default_rollout else self.rollout

    @property
    def unchecked_services(self) -> frozenset[str]:
        """Return the services without a health check, for which a default rollout has to wait."""
        return frozenset(e.name for e in self.workloads if e.health is None and e.run is None)

    @property
    def lets_sites_wait(self) -> bool:
        """Return whether a site can delay its update, by its own window or a ``busy`` probe.

        The sites' revisions may then be weeks apart.
        """
        window = self.rollout.window if self.rollout else None
        return bool(window and window.templates) or any(e.can_delay_updates for e in self.workloads)

    @property
    def held_sites(self) -> dict[str, int]:
        """Return the holds that `edgectl` 0.6.0 stored in the revision: site → revision."""
        programs = (program for each in self.workloads for program in each.held)
        return dict(sorted(item for each in programs for item in each.sites.items()))


class Tombstone(Document, frozen=True, tag="tombstone"):
    """The deletion of a deployment; a later revision may recreate it."""

    name: Name
    version: Counter
    issued_at: Seconds
    parent: Parent = ""
    scope: Short = ""

    @property
    def stream(self) -> str:
        """Return the name of the deleted deployment's revision history."""
        return f"deployment/{self.name}"


class Emergency(model.Value, frozen=True):
    """An operator's permission (``--now``) to apply a revision or new secrets at once.

    The updates that it names wait neither for an update window nor for a `busy` probe.
    """

    revision: Digest | Literal[""] = ""
    """The digest of the freed revision, or "" for none.

    Its number is not enough: a hub could withhold the revision, and accept a release in its place.
    """
    is_undo: bool = False
    """Whether the revision is an undo. Once freed, no replica waits for another's bake time."""
    secrets: Annotated[dict[SecretName, Counter], Meta(max_length=EMERGENCY_SECRETS_MAX)] = {}
    """The freed version of each secret value, by its full name."""


class Control(Document, frozen=True, tag="control"):
    """An operator's command for a running rollout; only the newest one applies.

    ``promote`` takes the next step without waiting: the next wave, or the switch of a
    blue-green rollout. ``abort`` rolls back to the fallback revision everywhere.
    """

    name: Name
    version: Counter
    """The sequence number of this command among the deployment's rollout commands."""
    target: Counter
    """The only deployment revision that this command applies to."""
    action: Literal["pause", "resume", "promote", "abort"]
    issued_at: Seconds
    wave: Counter = 0
    """The last rollout wave, counted from 0, that may start without waiting for health reports.

    ``promote`` sets the value and later commands repeat it, so that offline devices catch up.
    """
    scope: Short = ""
    emergency: Annotated[Emergency | None, Since(14, called="--now")] = None
    """Later commands for the same revision repeat it, like `wave`."""

    @property
    def stream(self) -> str:
        """Return the name of the history of this deployment's rollout commands."""
        return f"control/{self.name}"


class Voucher(Document, frozen=True, tag="voucher"):
    """A join token: lets its holder enrol a limited number of devices within a time window."""

    id: Id
    key: KeyText
    site: Name
    uses: Annotated[int, Meta(ge=1, le=1_000_000)]
    opens_at: Seconds
    closes_at: Seconds
    issued_at: Seconds
    labels: Labels = {}
    approve: bool = False
    """Whether devices that join with this token need an operator's approval to run anything."""
    scope: Short = ""
    """The operator permission scope of the devices that join with this token.

    It also limits who may approve them in bulk.
    """
    replaces: Annotated[Short, Since(3)] = ""
    """The name of a revoked device that the new device takes over, or ""."""

    @property
    def stream(self) -> str:
        """Return the name under which this join token is stored; its content never changes."""
        return f"voucher/{self.id}"

    @property
    def counter(self) -> tuple[int, ...]:
        """Return version 1, because a join token is never updated."""
        return (1,)


class Node(Document, frozen=True, tag="node"):
    """A device's labels and scheduling state, and its approval unless a reserved label is set."""

    name: Name
    device: Id
    version: Counter
    member: Digest
    """Digest of the device's enrolment record that the operator approved."""
    site: Name
    issued_at: Seconds
    labels: Labels = {}
    scheduling: Scheduling = "active"
    scope: Short = ""
    """The approving operator's permission scope.

    The device does not receive the secrets of other scopes.
    """

    @property
    def stream(self) -> str:
        """Return the name of the revision history of this device's labels and approval."""
        return f"node/{self.device}"

    @property
    def approval_mark(self) -> str | None:
        """Return the value of the reserved label, or None if the signer approves the device."""
        return self.labels.get(APPROVAL_LABEL)

    def with_approval_mark(self, mark: str | None) -> Node:
        """Return this document with the reserved label set, or removed for None."""
        if mark == self.approval_mark:
            return self
        labels = {key: value for key, value in self.labels.items() if key != APPROVAL_LABEL}
        if mark is not None:
            labels[APPROVAL_LABEL] = mark
        return structs.replace(self, labels=labels)


class Voters(SettingsDocument, frozen=True, tag="voters"):
    """A site's quorum members, which grant the leases of at-most-once (``strict``) replicas.

    A majority must agree. Each version adds or removes at most one voter, so that the
    majorities of consecutive versions overlap.
    """

    site: Name
    version: Counter
    voters: Annotated[tuple[Id, ...], Meta(min_length=1, max_length=15)]
    issued_at: Seconds
    scope: Short = ""

    @property
    def stream(self) -> str:
        """Return the name of the revision history of this site's quorum member list."""
        return f"voters/{self.site}"


class Maintenance(SettingsDocument, frozen=True, tag="maintenance"):
    """A site's maintenance period, during which the hub raises no new alerts for a site."""

    site: Name
    version: Counter
    until: Annotated[Seconds, Since(5)]
    """When the maintenance ends; a time in the past ends it immediately."""
    issued_at: Seconds
    scope: Short = ""

    @property
    def stream(self) -> str:
        """Return the document name that all versions of this site's maintenance period share."""
        return f"maintenance/{self.site}"

    def is_in_force(self, now: float, /) -> bool:
        """Return whether the window has not ended."""
        return self.until > now


class SiteSettings(SettingsDocument, frozen=True, tag="site"):
    """Settings for the services that a site's devices offer to their LAN."""

    site: Annotated[Name, Since(6)]
    version: Counter
    issued_at: Seconds
    dns: bool = False
    """Whether the devices serve DNS on the LAN for ports published site-wide."""
    scope: Short = ""

    @property
    def stream(self) -> str:
        """Return the name of the revision history of this site's settings."""
        return f"site/{self.site}"


class SiteNetwork(SettingsDocument, frozen=True, tag="network"):
    """How a site's devices use their LAN.

    These are not fields of `SiteSettings`, because older releases would erase or reject them there.
    """

    site: Annotated[Name, Since(12, called="site address")]
    version: Counter
    issued_at: Seconds
    address: Short = ""
    """The site's floating IPv4 address; "" for none."""
    failure_timeout: Annotated[
        float, Meta(ge=0, le=FAILURE_TIMEOUT_MAX), Since(12, called="site failure-timeout")
    ] = 0.0
    """Seconds of silence before a device is declared dead; 0 lets the devices adapt it."""
    scope: Short = ""

    @property
    def stream(self) -> str:
        """Return the name of the revision history of this site's network settings."""
        return f"network/{self.site}"


CountsByWorkload = Annotated[
    dict[Name, Annotated[int, Meta(ge=1, le=REPLICAS_MAX)]], Meta(max_length=256)
]


class SiteStop(SettingsDocument, frozen=True, tag="stop"):
    """An operator's order that stops workloads of one deployment, at one site or at all.

    The order for `ALL_SITES` also has the replica counts of `edgectl scale`
    (`edge.placement.replica_counts.with_ordered_counts`).

    It is a separate document, because a revision would repeat run-once jobs, would have to wait
    for an unfinished rollout, and would be undone by a rollback.
    """

    name: Name
    site: Annotated[
        str,
        Meta(pattern=rf"\A({NAME.pattern})?\Z"),
        Since(13, called="stop --site"),
        Since(15, values=(ALL_SITES,), called="stop and scale"),
    ]
    version: Counter
    issued_at: Seconds
    workloads: Annotated[tuple[Short, ...], Meta(max_length=256)] = ()
    """The stopped workloads: names, or `ALL_WORKLOADS`; empty after a start."""
    scope: Short = ""
    held_at: Annotated[Counter, Since(15, called="rollout hold")] = 0
    """The revision on which `edgectl rollout hold` keeps the site, or 0."""
    replicas: Annotated[CountsByWorkload, Since(15, called="scale")] = {}
    """The counts of the scaled workloads with numbered replicas."""
    replicas_per_site: Annotated[CountsByWorkload, Since(15, called="scale")] = {}
    """The counts of the scaled workloads with ``every = "site"``."""
    leave_data: Annotated[dict[Name, tuple[Name, ...]], Since(15, called="scale")] = {}
    """Scaled workload → the devices on which ``--leave-data`` lets its replicas leave data."""
    until: Annotated[Counter, Since(15, called="stop and scale")] = 0
    """The revision whose deploy has ended the order, or 0.

    The order still applies to earlier revisions, so that they do not start during that rollout.
    """

    @property
    def stream(self) -> str:
        """Return the document name under which the versions of this stop order are stored."""
        return stop_stream(self.name, self.site)

    @property
    def counts(self) -> dict[str, int]:
        """Return the count of each scaled workload, in all or per site."""
        return self.replicas | self.replicas_per_site

    @property
    def is_empty(self) -> bool:
        """Return whether the order stops, scales and holds nothing."""
        return not (self.workloads or self.counts or self.held_at)

    @property
    def summary(self) -> str:
        """Return everything that the order says, in one line."""
        parts = [f"stopped: {', '.join(self.workloads) or 'nothing'}"]
        parts += (f"{name} scaled to {count}" for name, count in self.replicas.items())
        parts += (f"{name} scaled to {n} per site" for name, n in self.replicas_per_site.items())
        parts += (f"{name} may leave data on {', '.join(e)}" for name, e in self.leave_data.items())
        if self.held_at:
            parts.append(f"held on revision {self.held_at}")
        if self.until:
            parts.append(f"ended by revision {self.until}")
        return "; ".join(parts)

    def applies_to(self, revision: int) -> bool:
        """Return whether the order applies to a revision, as no deploy up to it has ended it."""
        return not 0 < self.until <= revision

    def includes(self, workload: str) -> bool:
        """Return whether this stop order covers a workload."""
        return ALL_WORKLOADS in self.workloads or workload in self.workloads

    def stops(self, slot: str, revision: int = 0) -> bool:
        """Return whether this order stops a replica at ``revision``, or at any for 0.

        Numbered replicas belong to no site, so only the order for all sites stops them.
        """
        workload, separator, _ = parts_of(slot)
        if separator == "." and self.site != ALL_SITES:
            return False
        is_named = deployment_of(slot) == self.name and self.includes(workload)
        return is_named and self.applies_to(revision)


def stop_stream(deployment: str, site: str) -> str:
    """Return the document name of a `SiteStop`."""
    return f"stop/{deployment}/{site}"


def is_stopped_at(stops: Mapping[str, SiteStop], site: str, slot: str, revision: int) -> bool:
    """Return whether a replica at a site is stopped; ``stops`` has its deployment's, by site."""
    return any(stops[each].stops(slot, revision) for each in (site, ALL_SITES) if each in stops)


class Secret(Document, frozen=True, tag="secret"):
    """A secret encrypted for one recipient; ``box`` holds a signed `SecretValue`."""

    name: SecretName
    """The secret's full name, ``DEPLOYMENT/SECRET``."""
    version: Counter
    recipient: Recipient
    """Who can decrypt the secret: a device id, or ``operator:<public signing key>``."""
    box: Box
    issued_at: Seconds
    scope: Short = ""
    """The permission scope of the secret's deployment.

    Decryption is refused if the deployment belongs to another scope.
    """

    @property
    def stream(self) -> str:
        """Return the name of this secret's revision history; each recipient has its own."""
        return f"secret/{self.name}/{self.recipient}"

    @property
    def is_removed(self) -> bool:
        """Return whether this version removes the secret; every release stores it over the last."""
        return not self.box


class SecretValue(Document, frozen=True, tag="secret-value"):
    """The decrypted content of a `Secret`.

    It is signed too, so that it cannot be passed off as the value of another secret.
    """

    name: SecretName
    version: Counter
    recipient: Recipient
    value: Box
    """Base64url of the secret's bytes."""


class Revocation(Document, frozen=True, tag="revocation"):
    """The list of revoked devices and join tokens; new versions only add entries."""

    version: Counter
    issued_at: Seconds
    devices: Ids = ()
    vouchers: Ids = ()

    @property
    def stream(self) -> str:
        """Return the name of the revocation list's revision history."""
        return "revocation"


class Integration(Document, frozen=True, tag="integration"):
    """Enables a read-only integration, such as Prometheus or Home Assistant."""

    name: Annotated[Name, Since(5)]
    kind: Literal["prometheus", "home-assistant"]
    version: Counter
    issued_at: Seconds
    is_on: bool = True
    token: Digest | Literal[""] = ""
    """Digest of the token that the integration sends to the hub; "" if it needs none.
    """

    @property
    def stream(self) -> str:
        """Return the name of this integration's revision history."""
        return f"integration/{self.name}"


class Session(Document, frozen=True, tag="session"):
    """An operator's response to a login challenge; grants read access to one hub."""

    nonce: Short
    hub: KeyText
    """The hub's public key, which stops one hub from replaying this login to another."""


class Command(Document, frozen=True, tag="command"):
    """An operator's signed remote call (exec, logs…) to one device; encrypted, and never stored.

    It includes the key that the device generated for this call, so it is valid only
    once and only for minutes (`edge.remote`).
    """

    device: Id
    nonce: KeyText
    """The device's ephemeral public key for this call."""
    key: KeyText
    """The operator's ephemeral public key; the two keys encrypt the rest of the call.
    """
    call: Annotated[Short, Since(5)]
    """The name of the operation, such as ``exec`` (see `node.remote.handlers`)."""
    issued_at: Seconds
    body: Annotated[str, Meta(max_length=COMMAND_BODY_MAX)] = ""
    """The call's arguments, as JSON."""
