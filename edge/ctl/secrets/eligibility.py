"""Decides which devices may hold secrets: only those that an operator approved.

A join token may have leaked, so no secret is encrypted for a device until an operator approves its
exact keys. New devices that pass the checks in `edge.ctl.fleet.approval` are shown to the user, who
approves or declines them all together.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from edge import trust
from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl.fleet import approval, device_rows
from edge.ctl.fleet.approval import EnrolledDevice
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.secrets import recipients
from edge.ctl.secrets.recipients import RecipientCandidates
from edge.documents import Deployment
from edge.trust import authority

REASON_UNAPPROVED = "it is not approved"
REASON_UNTRUSTED_JOIN_TOKEN = (
    "its join token is no longer trusted: revoke the device, and let it join again"  # noqa: S105 - not a secret
)

ApprovalPrompt = Callable[[Sequence[EnrolledDevice]], bool]
"""Shows new devices to the user; returns whether the user approves them."""


class FleetStatus(msgspec.Struct, frozen=True, kw_only=True):
    """Device and replica status as the hub reports it, unsigned.

    It is used only to choose among devices that are already allowed to hold a secret.
    """

    nodes: tuple[NodeRow, ...]
    replicas: tuple[ReplicaRow, ...]
    labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """Device → labels that it will get before placement."""
    voters: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Site → names of the voters that it will get with the same change."""


class SecretEligibility(Struct, kw_only=True):
    """The fleet's devices, and the rules for which of them may receive secrets."""

    opened: Fleet
    rows: FleetStatus
    prompt: ApprovalPrompt
    placement: RecipientCandidates
    """All devices that the hub reports, allowed or not, and the current placement."""
    members: dict[str, EnrolledDevice] = field(default_factory=dict)
    """The devices that are not revoked, by name."""
    untrusted: dict[str, str] = field(default_factory=dict)
    """Device name → why it gets no secrets, whether approved or not."""
    admitted: set[str] = field(default_factory=set)
    """Ids of the new devices that the user approved during this command."""
    is_declined: bool = False
    """Whether the user declined; then no new device gets any secret."""
    allowed: dict[str, dict[str, EnrolledDevice]] = field(default_factory=dict)
    """Cache of scope → eligible devices by name; cleared after each prompt."""

    def prompt_for_recipients(self, deployment: Deployment, names: Iterable[str]) -> None:
        """Ask the user to approve new devices that would get these secrets."""
        scope = deployment.scope
        new = {d.id for d in self.members.values() if self.needs_approval(d, scope)}
        unapproved = {
            device.id: device
            for name in (names if new else ())  # computing recipients is slow
            for device in self.devices_receiving_secret(deployment, name)
            if device.id in new
        }
        self.prompt_for_approval(unapproved.values())

    def prompt_for_approval(self, devices: Iterable[EnrolledDevice]) -> None:
        """Ask the user to approve those devices that are not admitted yet."""
        unknown = [each for each in devices if each.id not in self.admitted]
        if not unknown:
            return
        self.allowed.clear()
        if self.prompt(unknown):
            self.admitted |= {each.id for each in unknown}
        else:
            self.is_declined = True

    def devices_eligible_for_secrets(
        self, devices: Iterable[EnrolledDevice], scope: str
    ) -> tuple[EnrolledDevice, ...]:
        """Return the devices that may hold the secrets of a permission scope.

        Asks the user to approve new devices.
        """
        candidates = [each for each in devices if self.denial_reason(each, scope) is None]
        self.prompt_for_approval(each for each in candidates if self.needs_approval(each, scope))
        return tuple(each for each in candidates if self.denial_reason(each, scope) is None)

    def unapproved_devices(self) -> tuple[EnrolledDevice, ...]:
        """Return the devices that no current operator has approved, in any permission scope."""
        return tuple(
            device
            for device in self.members.values()
            if not trust.approvers(self.opened.ledger, device.id) and self._problem(device) is None
        )

    def devices_receiving_secret(
        self, deployment: Deployment, name: str
    ) -> tuple[EnrolledDevice, ...]:
        """Return the devices that get secret ``name`` of a deployment."""
        return self._chosen(deployment, name, self._allowed(deployment.scope).values())

    def _chosen(
        self, deployment: Deployment, name: str, eligible: Iterable[EnrolledDevice]
    ) -> tuple[EnrolledDevice, ...]:
        """Return which of the eligible devices get the secret."""
        names = {device.name for device in eligible}
        candidates = RecipientCandidates(
            nodes=tuple(view for view in self.placement.nodes if view.name in names),
            current=self.placement.current,
        )
        chosen: set[str] = {*recipients.choose_recipients(deployment, name, candidates)}
        chosen |= names & self._consumers(deployment, name)
        return tuple(self.members[node] for node in sorted(chosen))

    def devices_denied_secret(
        self, deployment: Deployment, name: str, holders: Iterable[EnrolledDevice]
    ) -> dict[str, str]:
        """Return the devices that need a secret and do not get it, with the reason."""
        devices = self.members.values()
        holding = {device.name for device in holders}
        needing = self._consumers(deployment, name)
        needing |= recipients.per_device_workload_recipients(deployment, name, devices)
        needing |= self._denied_without_substitute(deployment, name, holding)
        denied = needing - holding
        known = {
            node: self.denial_reason(self.members[node], deployment.scope)
            or "the device was not selected"
            for node in sorted(denied)
        }
        return known | dict.fromkeys(
            self._non_members(deployment, name), REASON_UNTRUSTED_JOIN_TOKEN
        )

    def _denied_without_substitute(
        self, deployment: Deployment, name: str, holding: set[str]
    ) -> set[str]:
        """Return the devices that are denied a needed secret and that no other device replaces.

        They run nothing yet, because replicas wait for a device that holds their secrets. While
        some device holds the secret, only missing approvals count; other devices may never become
        eligible.
        """
        eligible = self._allowed(deployment.scope)
        refused = {
            node: self.denial_reason(device, deployment.scope)
            for node, device in self.members.items()
            if node not in eligible
        }
        names = (node for node, why in refused.items() if not holding or why == REASON_UNAPPROVED)
        waiting = [self.members[node] for node in names]
        if not waiting:
            return set()
        chosen = self._chosen(deployment, name, (*eligible.values(), *waiting))
        if len(chosen) <= len(holding):
            return set()
        return {device.name for device in chosen if device.name in refused}

    def devices_ineligible_for_secrets(self) -> dict[str, str]:
        """Return the devices that get none of this operator's secrets, with reasons."""
        scope = self.opened.local_operator_entry.scope.name
        reasons = {name: self.denial_reason(each, scope) for name, each in self.members.items()}
        return {name: why for name, why in sorted(reasons.items()) if why}

    def needs_approval(self, device: EnrolledDevice, scope: str) -> bool:
        """Return whether the device still needs an operator's approval in this permission scope."""
        return not trust.approvers(self.opened.ledger, device.id) & {"", scope}

    def denial_reason(self, device: EnrolledDevice, scope: str) -> str | None:
        """Return why a device may not get the secrets of a permission scope, None if it may.

        An approval within one scope is valid only for that scope's secrets.
        """
        if device.name in self.untrusted:
            return self.untrusted[device.name]
        if not self.needs_approval(device, scope):
            return None
        if (problem := self._problem(device)) is not None:
            return problem
        if (token_scope := self.permission_scope_to_approve(device)) not in {"", scope}:
            advice = _approve_advice(device)
            return f"its join token is for scope {token_scope!r} alone; {advice}"
        if self.is_declined and device.id not in self.admitted:
            return REASON_UNAPPROVED
        return None

    def permission_scope_to_approve(self, device: EnrolledDevice) -> str:
        """Return the permission scope in which to approve a device when approving all at once.

        It is never wider than the scope of the device's join token. Otherwise a restricted token
        would give access to the secrets of the whole fleet.
        """
        voucher = self.opened.ledger.vouchers[device.enrolled.member.voucher]
        return self.opened.local_operator_entry.scope.name or voucher.scope

    def _allowed(self, scope: str) -> dict[str, EnrolledDevice]:
        """Return the devices that may hold the secrets of a permission scope, by name; cached."""
        if scope not in self.allowed:
            eligible = (d for d in self.members.values() if self.denial_reason(d, scope) is None)
            self.allowed[scope] = {device.name: device for device in eligible}
        return self.allowed[scope]

    def _problem(self, device: EnrolledDevice) -> str | None:
        """Return why a new device is not even offered for approval."""
        if device.name in self.untrusted:
            return self.untrusted[device.name]
        opened = self.opened
        if not authority.scope_covers_device(
            opened.local_operator_entry.scope, device.site, device.labels
        ):
            return "the device is outside your scope, and no other operator approved it"
        seen = opened.store.first_seen
        why = approval.bulk_approval_blocker(device, opened.ledger, seen, opened.now())
        return f"{why}; {_approve_advice(device)}" if why else None

    def _non_members(self, deployment: Deployment, name: str) -> list[str]:
        """Return devices that run a workload with the secret but whose enrolment is now invalid.

        Such devices were admitted by an operator who has since been removed.
        """
        reading = {each.name for each in deployment.workloads if name in each.secrets}
        revoked = {row.name for row in self.rows.nodes if row.state == "revoked"}
        running = {node for workload, node in self._running(deployment) if workload in reading}
        return sorted(running - self.members.keys() - revoked - {""})

    def _consumers(self, deployment: Deployment, name: str) -> set[str]:
        running = self._running(deployment)
        return recipients.devices_using_secret(deployment, name, self.members, running)

    def _running(self, deployment: Deployment) -> set[tuple[str, str]]:
        """Return (workload, device) for each replica of the deployment."""
        return {(r.workload, r.node) for r in self.rows.replicas if r.deployment == deployment.name}


def _approve_advice(device: EnrolledDevice) -> str:
    return f"if the device is yours, run `edgectl node approve {device.name}`"


def load_secret_eligibility(
    opened: Fleet, rows: FleetStatus, prompt: ApprovalPrompt
) -> SecretEligibility:
    """Return the rules for which devices may get secrets, from the newest signed approvals."""
    ledger = opened.ledger
    candidates = RecipientCandidates(
        nodes=device_rows.add_labels_to_node_views(
            device_rows.scheduler_node_views(rows.nodes, ledger), rows.labels
        ),
        current=device_rows.current_replica_assignments(rows.replicas, ledger.deployments.values()),
    )
    result = SecretEligibility(opened=opened, rows=rows, prompt=prompt, placement=candidates)
    for device in approval.list_enrolled_devices(ledger):
        labels = {**device.labels, **rows.labels.get(device.name, {})}
        result.members[device.name] = replace(device, labels=labels)
        if (distrust := trust.doubt(ledger, device.id)) is not None:
            result.untrusted[device.name] = distrust.problem
    return result
