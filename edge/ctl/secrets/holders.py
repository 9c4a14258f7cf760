"""Decides which devices may hold secrets: only those that an operator approved.

A join key may have leaked, so nothing is sealed to a device until an operator approves
its exact keys. New devices that pass the checks in `edge.ctl.fleet.approval` are shown
to the user, who approves or declines them all together.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from edge import trust
from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl.fleet import approval, device_rows
from edge.ctl.fleet.approval import Device
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.secrets import recipients
from edge.ctl.secrets.recipients import Sites
from edge.documents import Deployment
from edge.trust import authority

UNASKED = "it is not approved"
UNKNOWN = "its join token is no longer trusted: revoke it, and let it join again"

Ask = Callable[[Sequence[Device]], bool]
"""Shows new devices to the user; returns whether the user approves them."""


class Rows(msgspec.Struct, frozen=True, kw_only=True):
    """Unsigned status from the hub; it only chooses among already allowed devices."""

    nodes: tuple[NodeRow, ...]
    replicas: tuple[ReplicaRow, ...]
    labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """Device → labels that it will get before placement."""
    voters: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Site → names of the voters that it will get with the same change."""


class Holders(Struct, kw_only=True):
    """The fleet's devices, and the rules for which of them may receive secrets."""

    opened: Fleet
    rows: Rows
    ask: Ask
    sites: Sites
    """All devices that the hub reports, allowed or not, and the current placement."""
    members: dict[str, Device] = field(default_factory=dict)
    """The devices that are not revoked, by name."""
    doubts: dict[str, str] = field(default_factory=dict)
    """Device name → why it gets no secrets, whether approved or not."""
    admitted: set[str] = field(default_factory=set)
    """Ids of the new devices that the user approved during this command."""
    is_closed: bool = False
    """Whether the user declined; then no new device gets any secret."""
    allowed: dict[str, dict[str, Device]] = field(default_factory=dict)
    """Cache of scope → eligible devices by name; cleared after each prompt."""

    def meet(self, deployment: Deployment, names: Iterable[str]) -> None:
        """Ask the user to approve new devices that would get these secrets."""
        scope = deployment.scope
        new = {d.id for d in self.members.values() if self.is_new(d, scope)}
        unapproved = {
            device.id: device
            for name in (names if new else ())  # computing recipients is slow
            for device in self.of(deployment, name)
            if device.id in new
        }
        self.admit(unapproved.values())

    def admit(self, devices: Iterable[Device]) -> None:
        """Ask the user to approve those devices that are not admitted yet."""
        unknown = [each for each in devices if each.id not in self.admitted]
        if unknown:
            self.allowed.clear()
        if unknown and self.ask(unknown):
            self.admitted |= {each.id for each in unknown}
        elif unknown:
            self.is_closed = True

    def able(self, devices: Iterable[Device], scope: str) -> tuple[Device, ...]:
        """Return the devices that may hold a scope's secrets; prompt for new ones."""
        candidates = [each for each in devices if self.refusal(each, scope) is None]
        self.admit(each for each in candidates if self.is_new(each, scope))
        return tuple(each for each in candidates if self.refusal(each, scope) is None)

    def newcomers(self) -> tuple[Device, ...]:
        """Return the devices that no current operator has approved for any scope."""
        return tuple(
            device
            for device in self.members.values()
            if not trust.approvers(self.opened.ledger, device.id)
            and self._problem(device) is None
        )

    def of(self, deployment: Deployment, name: str) -> tuple[Device, ...]:
        """Return the devices that get secret ``name`` of a deployment."""
        eligible = self._allowed(deployment.scope)
        return self._chosen(deployment, name, eligible.values())

    def _chosen(
        self, deployment: Deployment, name: str, eligible: Iterable[Device]
    ) -> tuple[Device, ...]:
        """Return which of the eligible devices get the secret."""
        names = {device.name for device in eligible}
        sites = Sites(
            nodes=tuple(view for view in self.sites.nodes if view.name in names),
            current=self.sites.current,
        )
        chosen: set[str] = {*recipients.recipients(deployment, name, sites)}
        chosen |= names & self._users(deployment, name)
        return tuple(self.members[node] for node in sorted(chosen))

    def without(
        self, deployment: Deployment, name: str, holders: Iterable[Device]
    ) -> dict[str, str]:
        """Return the devices that need a secret and do not get it, with the reason."""
        devices = self.members.values()
        holding = {device.name for device in holders}
        needing = self._users(deployment, name)
        needing |= recipients.everywhere(deployment, name, devices)
        needing |= self._denied_without_substitute(deployment, name, holding)
        denied = needing - holding
        known = {
            node: self.refusal(self.members[node], deployment.scope)
            or "it was not selected"
            for node in sorted(denied)
        }
        return known | dict.fromkeys(self._non_members(deployment, name), UNKNOWN)

    def _denied_without_substitute(
        self, deployment: Deployment, name: str, holding: set[str]
    ) -> set[str]:
        """Return the denied devices that were to get a secret and have no substitute.

        They run nothing yet, because replicas wait for a device that holds their
        secrets. While some device holds it, only missing approvals count; other devices
        may never become eligible.
        """
        eligible = self._allowed(deployment.scope)
        refused = {
            node: self.refusal(device, deployment.scope)
            for node, device in self.members.items()
            if node not in eligible
        }
        waiting = [
            self.members[node]
            for node, why in refused.items()
            if not holding or why == UNASKED
        ]
        if not waiting:
            return set()
        chosen = self._chosen(deployment, name, (*eligible.values(), *waiting))
        if len(chosen) <= len(holding):
            return set()
        return {device.name for device in chosen if device.name in refused}

    def refused(self) -> dict[str, str]:
        """Return the devices that get none of this operator's secrets, with reasons."""
        scope = self.opened.me.scope.name
        reasons = {
            name: self.refusal(each, scope) for name, each in self.members.items()
        }
        return {name: why for name, why in sorted(reasons.items()) if why}

    def is_new(self, device: Device, scope: str) -> bool:
        """Return whether no current operator approved the device for this scope."""
        return not trust.approvers(self.opened.ledger, device.id) & {"", scope}

    def refusal(self, device: Device, scope: str) -> str | None:
        """Return why a device may not get a scope's secrets, None if it may.

        An approval within a scope is valid only for that scope's secrets.
        """
        if device.name in self.doubts:
            return self.doubts[device.name]
        if not self.is_new(device, scope):
            return None
        if (problem := self._problem(device)) is not None:
            return problem
        if (token_scope := self.word(device)) not in {"", scope}:
            advice = _approve_advice(device)
            return f"its join token is for scope {token_scope!r} alone; {advice}"
        if self.is_closed and device.id not in self.admitted:
            return UNASKED
        return None

    def word(self, device: Device) -> str:
        """Return the scope of a bulk approval, which never exceeds the join token's.

        Otherwise a scoped token would give access to the secrets of the whole fleet.
        """
        voucher = self.opened.ledger.vouchers[device.enrolled.member.voucher]
        return self.opened.me.scope.name or voucher.scope

    def _allowed(self, scope: str) -> dict[str, Device]:
        """Return the devices that may hold a scope's secrets, by name; cached."""
        if scope not in self.allowed:
            self.allowed[scope] = {
                name: device
                for name, device in self.members.items()
                if self.refusal(device, scope) is None
            }
        return self.allowed[scope]

    def _problem(self, device: Device) -> str | None:
        """Return why a new device is not even offered for approval."""
        if device.name in self.doubts:
            return self.doubts[device.name]
        opened = self.opened
        if not authority.covers_device(opened.me.scope, device.site, device.labels):
            return "it is outside your scope, and no other operator approved it"
        seen = opened.memory.first_seen
        why = approval.refusal(device, opened.ledger, seen, opened.now())
        return f"{why}; {_approve_advice(device)}" if why else None

    def _non_members(self, deployment: Deployment, name: str) -> list[str]:
        """Return devices that run a consumer of the secret but are no longer members.

        Such devices were admitted by an operator who has since been removed.
        """
        reading = {each.name for each in deployment.workloads if name in each.secrets}
        revoked = {row.name for row in self.rows.nodes if row.state == "revoked"}
        running = {
            row.node
            for row in self.rows.replicas
            if row.deployment == deployment.name and row.workload in reading
        }
        return sorted(running - self.members.keys() - revoked - {""})

    def _users(self, deployment: Deployment, name: str) -> set[str]:
        running = {
            (row.workload, row.node)
            for row in self.rows.replicas
            if row.deployment == deployment.name
        }
        return recipients.users(deployment, name, self.members, running)


def _approve_advice(device: Device) -> str:
    return f"if it is yours, run `edgectl node approve {device.name}`"


def sort_devices(opened: Fleet, rows: Rows, prompt: Ask) -> Holders:
    """Build a `SecretEligibility` from the newest device documents."""
    ledger = opened.ledger
    sites = Sites(
        nodes=device_rows.relabelled(
            device_rows.nodes(rows.nodes, ledger), rows.labels
        ),
        current=device_rows.current(rows.replicas, ledger.deployments.values()),
    )
    result = Holders(opened=opened, rows=rows, ask=prompt, sites=sites)
    for device in approval.devices(ledger):
        labels = {**device.labels, **rows.labels.get(device.name, {})}
        result.members[device.name] = replace(device, labels=labels)
        doubt = trust.doubt(ledger, device.id)
        if doubt is not None:
            result.doubts[device.name] = doubt.problem
    return result
