"""Decides which devices may hold secrets: only those that an operator approved.

A join token may have leaked, so no secret is encrypted for a device until an operator approves its
exact keys. New devices that pass the checks in `edge.tools.ctl.fleet.approval` are shown to the
user, who approves or declines them all together.
"""

from collections.abc import Callable, Iterable, Sequence

from msgspec import Struct, field
from msgspec.structs import replace

from edge import trust
from edge.documents import Deployment
from edge.secrets import secret_values
from edge.status.recipient_choice import RecipientCandidates, choose_recipients
from edge.tools.ctl.fleet import approval, device_rows
from edge.tools.ctl.fleet.approval import EnrolledDevice
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import FleetStatus
from edge.tools.ctl.secrets import recipients
from edge.trust import authority

REASON_UNAPPROVED = "it is not approved"
REASON_UNTRUSTED_TOKEN = (
    "its join token is no longer trusted: revoke the device, and let it join again"  # noqa: S105 - not a secret
)

type ApprovalPrompt = Callable[[Sequence[EnrolledDevice]], bool]
"""A function that shows new devices to the user and returns whether the user approves them."""


class ValueRecipients(Struct):
    """The devices that need one value of a secret."""

    devices: list[EnrolledDevice] = field(default_factory=list)
    denied: dict[str, str] = field(default_factory=dict)
    """Device name → why it does not get the value."""


class SecretEligibility(Struct, kw_only=True):
    """The fleet's devices, and the rules for which of them may receive secrets."""

    fleet: Fleet
    rows: FleetStatus
    prompt: ApprovalPrompt
    placement: RecipientCandidates
    """All devices that the hub reports, even ineligible ones, and where replicas run now."""
    members: dict[str, EnrolledDevice] = field(default_factory=dict)
    """The devices that are not revoked, by name."""
    untrusted: dict[str, str] = field(default_factory=dict)
    """Device name → why the device is not trusted with secrets, even if it was approved."""
    admitted: set[str] = field(default_factory=set)
    """Ids of the new devices that the user approved during this command."""
    is_declined: bool = False
    """Whether the user declined the approval prompt, so that no new device gets a secret."""
    allowed: dict[str, dict[str, EnrolledDevice]] = field(default_factory=dict)
    """Cache: permission scope → devices that may get its secrets. Each prompt clears it."""
    _choices: dict[str, tuple[object, tuple[EnrolledDevice, ...]]] = field(default_factory=dict)
    """Cache: secret name → the input and the result of the last choice of its recipients."""

    def prompt_for_recipients(self, deployment: Deployment, names: Iterable[str]) -> None:
        """Ask the user to approve new devices that would get these values (short names)."""
        scope = deployment.scope
        new = {d.id for d in self.members.values() if self.needs_approval(d, scope)}
        if not new:  # computing recipients is slow
            return
        values = set(names)
        unapproved = {
            device.id: device
            for name in sorted(set(map(secret_values.secret_of, values)))
            for device in self.devices_receiving_secret(deployment, name)
            if device.id in new and _value_of(deployment, name, device.site, device.name) in values
        }
        self.prompt_for_approval(unapproved.values())

    def prompt_for_approval(self, devices: Iterable[EnrolledDevice]) -> None:
        """Ask the user to approve these devices, except those already approved in this command."""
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
        new = (d for d in self.members.values() if not trust.approvers(self.fleet.ledger, d.id))
        return tuple(device for device in new if self._problem(device) is None)

    def recipients_by_value(self, deployment: Deployment, name: str) -> dict[str, ValueRecipients]:
        """Return the recipients of each needed value of a secret, by the value's full name.

        The hub's rows influence which devices are chosen, but never which value a device gets:
        that follows from its signed site and name.
        """
        values: dict[str, ValueRecipients] = {}
        per = secret_values.declared_per(deployment.workloads, name)

        def recipients_at(site: str, node: str) -> ValueRecipients:
            full = secret_values.value_on_device(f"{deployment.name}/{name}", per, site, node)
            return values.setdefault(full, ValueRecipients())

        if not per:
            values[f"{deployment.name}/{name}"] = ValueRecipients()
        devices = self.devices_receiving_secret(deployment, name)
        for device in devices:
            recipients_at(device.site, device.name).devices.append(device)
        # A denied device may have no valid enrolment. Its reported site only goes into a message.
        sites = {row.name: row.site for row in self.rows.nodes}
        sites |= {node: device.site for node, device in self.members.items()}
        for node, why in self.devices_denied_secret(deployment, name, devices).items():
            recipients_at(sites.get(node, "unknown"), node).denied[node] = why
        return values

    def devices_receiving_secret(
        self, deployment: Deployment, name: str
    ) -> tuple[EnrolledDevice, ...]:
        """Return the devices that get secret ``name`` of a deployment."""
        return self._chosen(deployment, name, self._allowed(deployment.scope).values())

    def offline_candidates(
        self, deployment: Deployment, name: str
    ) -> dict[str, list[EnrolledDevice]]:
        """Return the approved offline devices that could run a workload with the secret ``name``.

        They are grouped by the value that they would need, as ``DEPLOYMENT/VALUE``. A secret can
        have a different value for each site or device.
        """
        allowed = self._allowed(deployment.scope)
        offline = [view.name for view in self.placement.nodes if not view.reporting]
        pairs = ((each.name, node) for each in deployment.workloads for node in offline)
        candidates: dict[str, list[EnrolledDevice]] = {}
        for node in sorted(recipients.devices_using_secret(deployment, name, allowed, pairs)):
            device = allowed[node]
            if not self.needs_approval(device, deployment.scope):
                value = _value_of(deployment, name, device.site, node)
                candidates.setdefault(f"{deployment.name}/{value}", []).append(device)
        return candidates

    def skipped_standbys(self, deployment: Deployment, name: str) -> set[str]:
        """Return the devices that would get the secret ``name`` as standbys if they were online.

        The set is empty if the secret has just as many recipients without them.
        """
        allowed = self._allowed(deployment.scope)
        nodes = tuple(replace(e, reporting=True) for e in self.placement.nodes if e.name in allowed)
        ideal = choose_recipients(deployment, name, replace(self.placement, nodes=nodes))
        chosen = {device.name for device in self.devices_receiving_secret(deployment, name)}
        return set[str](ideal) - chosen if len(ideal) > len(chosen) else set()

    def _chosen(
        self, deployment: Deployment, name: str, eligible: Iterable[EnrolledDevice]
    ) -> tuple[EnrolledDevice, ...]:
        """Return which of the eligible devices get the secret."""
        names = {device.name for device in eligible}
        candidates = RecipientCandidates(
            nodes=tuple(view for view in self.placement.nodes if view.name in names),
            current=self.placement.current,
        )
        inputs = (deployment, candidates, self.rows)
        if name in self._choices and self._choices[name][0] == inputs:
            return self._choices[name][1]
        chosen: set[str] = {*choose_recipients(deployment, name, candidates)}
        chosen |= names & self._consumers(deployment, name)
        devices = tuple(self.members[node] for node in sorted(chosen))
        self._choices[name] = (inputs, devices)
        return devices

    def devices_denied_secret(
        self, deployment: Deployment, name: str, holders: Iterable[EnrolledDevice]
    ) -> dict[str, str]:
        """Return the devices that need a secret and do not get it, with the reason."""
        devices = self.members.values()
        holding = {device.name for device in holders}
        needing = self._consumers(deployment, name)
        needing |= recipients.per_device_workload_recipients(deployment, name, devices)
        needing |= self._denied_without_substitute(deployment, name, holding)
        reasons = {}
        for node in sorted(needing - holding):
            why = self.denial_reason(self.members[node], deployment.scope)
            reasons[node] = why or "the device was not selected to receive the secret"
        return reasons | dict.fromkeys(self._non_members(deployment, name), REASON_UNTRUSTED_TOKEN)

    def _denied_without_substitute(
        self, deployment: Deployment, name: str, holding: set[str]
    ) -> set[str]:
        """Return the ineligible devices that would receive a secret if they were eligible.

        The result is empty if enough eligible devices get the secret instead. If any device already
        has the secret, only devices that merely lack an approval are considered.
        """
        eligible = self._allowed(deployment.scope)
        others = (device for node, device in self.members.items() if node not in eligible)
        refused = {each.name: self.denial_reason(each, deployment.scope) for each in others}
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
        scope = self.fleet.local_operator.scope.name
        reasons = {name: self.denial_reason(each, scope) for name, each in self.members.items()}
        return {name: why for name, why in sorted(reasons.items()) if why}

    def needs_approval(self, device: EnrolledDevice, scope: str) -> bool:
        """Return whether the device still needs an operator's approval in this permission scope."""
        return not trust.approvers(self.fleet.ledger, device.id) & {"", scope}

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
            return f"its join token is limited to permission scope {token_scope!r}; {advice}"
        if self.is_declined and device.id not in self.admitted:
            return REASON_UNAPPROVED
        return None

    def permission_scope_to_approve(self, device: EnrolledDevice) -> str:
        """Return the permission scope that an automatic or bulk approval of a device is limited to.

        It is never wider than the scope of the device's join token. Otherwise a restricted token
        would give access to the secrets of the whole fleet.
        """
        voucher = self.fleet.ledger.vouchers[device.enrolled.member.voucher]
        return self.fleet.local_operator.scope.name or voucher.scope

    def _allowed(self, scope: str) -> dict[str, EnrolledDevice]:
        """Return the devices that may hold the secrets of a permission scope, by name; cached."""
        if scope not in self.allowed:
            eligible = (d for d in self.members.values() if self.denial_reason(d, scope) is None)
            self.allowed[scope] = {device.name: device for device in eligible}
        return self.allowed[scope]

    def _problem(self, device: EnrolledDevice) -> str | None:
        """Return why a new device is left out of the approval prompt, or None if it is included."""
        if device.name in self.untrusted:
            return self.untrusted[device.name]
        fleet = self.fleet
        scope = fleet.local_operator.scope
        if not authority.scope_covers_device(scope, device.site, device.labels):
            return "the device is outside your permission scope, and no other operator approved it"
        why = fleet.bulk_approval_blocker(device)
        return f"{why}; {_approve_advice(device)}" if why else None

    def _non_members(self, deployment: Deployment, name: str) -> list[str]:
        """Return devices that run a workload with the secret but whose enrolment is now invalid.

        Such devices were admitted by an operator who has since been removed.
        """
        reading = {each.name for each in deployment.workloads if name in each.all_secrets}
        revoked = {row.name for row in self.rows.nodes if row.state == "revoked"}
        running = {node for workload, node in self._running(deployment) if workload in reading}
        return sorted(running - self.members.keys() - revoked - {""})

    def _consumers(self, deployment: Deployment, name: str) -> set[str]:
        running = self._running(deployment)
        return recipients.devices_using_secret(deployment, name, self.members, running)

    def _running(self, deployment: Deployment) -> set[tuple[str, str]]:
        """Return (workload, device) for each replica of the deployment."""
        return {(r.workload, r.node) for r in self.rows.replicas if r.deployment == deployment.name}


def _value_of(deployment: Deployment, name: str, site: str, node: str) -> str:
    per = secret_values.declared_per(deployment.workloads, name)
    return secret_values.value_on_device(name, per, site, node)


def _approve_advice(device: EnrolledDevice) -> str:
    return f"if the device is yours, run `edgectl node approve {device.name}`"


def load_eligibility(fleet: Fleet, rows: FleetStatus, prompt: ApprovalPrompt) -> SecretEligibility:
    """Return the rules for which devices may get secrets, from the newest signed approvals."""
    ledger = fleet.ledger
    views = fleet.snapshot.scheduler_views(rows)
    current = device_rows.current_replica_assignments(rows.replicas, ledger.deployments.values())
    candidates = RecipientCandidates(nodes=views, current=current)
    result = SecretEligibility(fleet=fleet, rows=rows, prompt=prompt, placement=candidates)
    for device in approval.list_enrolled_devices(ledger):
        result.members[device.name] = device
        if added := rows.labels.get(device.name):
            result.members[device.name] = replace(device, labels={**device.labels, **added})
        if (distrust := trust.doubt(ledger, device.id)) is not None:
            result.untrusted[device.name] = distrust.problem
    return result
