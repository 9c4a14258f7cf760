"""Which devices may hold secrets: those an operator approved, and no stranger.

A device that joined holds a join key, which may have leaked, so nothing is sealed to it
before an operator approved exactly its keys. Newcomers that pass the checks of
`edge.ctl.fleet.approval` are shown to a person first, who says yes or no to all of
them.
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

UNASKED = "nobody approved it"
UNKNOWN = "no token of today leads to it: revoke it, and let it join anew"

Ask = Callable[[Sequence[Device]], bool]
"""Shows newcomers to a person; returns whether they are approved."""


class Rows(msgspec.Struct, frozen=True, kw_only=True):
    """The hub's figures, which choose among devices that are allowed anyway."""

    nodes: tuple[NodeRow, ...]
    replicas: tuple[ReplicaRow, ...]
    labels: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """Device → labels that it gets before anything is placed."""
    voters: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Site → names of the voters that it gets along with that."""


class Holders(Struct, kw_only=True):
    """The devices of the fleet, and what keeps secrets from them."""

    opened: Fleet
    rows: Rows
    ask: Ask
    sites: Sites
    """All devices of the hub's, allowed or not, and where everything is."""
    members: dict[str, Device] = field(default_factory=dict)
    """By name: all that were not revoked."""
    doubts: dict[str, str] = field(default_factory=dict)
    """By name: why no secret goes there, approved or not."""
    admitted: set[str] = field(default_factory=set)
    """Ids of newcomers that a person approved just now."""
    is_closed: bool = False
    """Whether a person said no: no newcomer gets anything then."""
    allowed: dict[str, dict[str, Device]] = field(default_factory=dict)
    """Scope → by name who may get its secrets; forgotten when a person was asked."""

    def meet(self, deployment: Deployment, names: Iterable[str]) -> None:
        """Show a person the newcomers that secrets (short names) would go to."""
        scope = deployment.scope
        new = {d.id for d in self.members.values() if self.is_new(d, scope)}
        found = {
            device.id: device
            for name in (names if new else ())  # who gets one takes long to say
            for device in self.of(deployment, name)
            if device.id in new
        }
        self.admit(found.values())

    def admit(self, newcomers: Iterable[Device]) -> None:
        """Ask a person about those nobody was asked about yet."""
        unknown = [each for each in newcomers if each.id not in self.admitted]
        if unknown:
            self.allowed.clear()
        if unknown and self.ask(unknown):
            self.admitted |= {each.id for each in unknown}
        elif unknown:
            self.is_closed = True

    def able(self, devices: Iterable[Device], scope: str) -> tuple[Device, ...]:
        """Return who of the devices may hold a scope's secrets; ask about newcomers."""
        found = [each for each in devices if self.refusal(each, scope) is None]
        self.admit(each for each in found if self.is_new(each, scope))
        return tuple(each for each in found if self.refusal(each, scope) is None)

    def newcomers(self) -> tuple[Device, ...]:
        """Return the devices that no operator of today approved for anybody."""
        return tuple(
            device
            for device in self.members.values()
            if not trust.approvers(self.opened.ledger, device.id)
            and self._problem(device) is None
        )

    def of(self, deployment: Deployment, name: str) -> tuple[Device, ...]:
        """Return the devices that a secret of a deployment goes to."""
        able = self._allowed(deployment.scope)
        return self._chosen(deployment, name, able.values())

    def _chosen(
        self, deployment: Deployment, name: str, able: Iterable[Device]
    ) -> tuple[Device, ...]:
        """Return who of the devices that may have a secret gets it."""
        may = {device.name for device in able}
        sites = Sites(
            nodes=tuple(view for view in self.sites.nodes if view.name in may),
            current=self.sites.current,
        )
        chosen: set[str] = {*recipients.recipients(deployment, name, sites)}
        chosen |= may & self._users(deployment, name)
        return tuple(self.members[one] for one in sorted(chosen))

    def without(
        self, deployment: Deployment, name: str, holders: Iterable[Device]
    ) -> dict[str, str]:
        """Return the devices that need a secret and do not get it, with the reason."""
        devices = self.members.values()
        holding = {device.name for device in holders}
        needing = self._users(deployment, name)
        needing |= recipients.everywhere(deployment, name, devices)
        needing |= self._unreplaced(deployment, name, holding)
        found = needing - holding
        known = {
            one: self.refusal(self.members[one], deployment.scope) or "nobody chose it"
            for one in sorted(found)
        }
        return known | dict.fromkeys(self._unknown(deployment, name), UNKNOWN)

    def _unreplaced(
        self, deployment: Deployment, name: str, holding: set[str]
    ) -> set[str]:
        """Return who was to get a secret and was refused, if nobody took the place.

        It runs nothing yet: replicas wait for a device that holds their secrets. Only a
        person's no counts as long as somebody holds it; other devices may never get it.
        """
        able = self._allowed(deployment.scope)
        refused = {
            one: self.refusal(device, deployment.scope)
            for one, device in self.members.items()
            if one not in able
        }
        waiting = [
            self.members[one]
            for one, why in refused.items()
            if not holding or why == UNASKED
        ]
        if not waiting:
            return set()
        chosen = self._chosen(deployment, name, (*able.values(), *waiting))
        if len(chosen) <= len(holding):
            return set()
        return {device.name for device in chosen if device.name in refused}

    def refused(self) -> dict[str, str]:
        """Return the devices that get no secrets of this operator's, and why."""
        scope = self.opened.me.scope.name
        found = {name: self.refusal(each, scope) for name, each in self.members.items()}
        return {name: why for name, why in sorted(found.items()) if why}

    def is_new(self, device: Device, scope: str) -> bool:
        """Return whether no operator of today approved it for a scope's secrets."""
        return not trust.approvers(self.opened.ledger, device.id) & {"", scope}

    def refusal(self, device: Device, scope: str) -> str | None:
        """Return why a device gets no secrets of a scope, None if it may.

        An approval by a scope is for the secrets of that scope alone.
        """
        if device.name in self.doubts:
            return self.doubts[device.name]
        if not self.is_new(device, scope):
            return None
        if (problem := self._problem(device)) is not None:
            return problem
        if (word := self.word(device)) not in {"", scope}:
            return f"its join token is for scope {word!r} alone; {_by_name(device)}"
        if self.is_closed and device.id not in self.admitted:
            return UNASKED
        return None

    def word(self, device: Device) -> str:
        """Return the scope of a word given in bulk: it goes no further than the token.

        Otherwise the token of a scope would lead to the secrets of the whole fleet.
        """
        voucher = self.opened.ledger.vouchers[device.enrolled.member.voucher]
        return self.opened.me.scope.name or voucher.scope

    def _allowed(self, scope: str) -> dict[str, Device]:
        """Return who may hold a scope's secrets, the same for each of them."""
        if scope not in self.allowed:
            self.allowed[scope] = {
                name: device
                for name, device in self.members.items()
                if self.refusal(device, scope) is None
            }
        return self.allowed[scope]

    def _problem(self, device: Device) -> str | None:
        """Return why nobody is even asked about a newcomer."""
        if device.name in self.doubts:
            return self.doubts[device.name]
        opened = self.opened
        if not authority.covers_device(opened.me.scope, device.site, device.labels):
            return "it is beyond your scope, and nobody else approved it"
        seen = opened.memory.first_seen
        why = approval.refusal(device, opened.ledger, seen, opened.now())
        return f"{why}; {_by_name(device)}" if why else None

    def _unknown(self, deployment: Deployment, name: str) -> list[str]:
        """Return who runs a reader and is no member: a removed operator let it in."""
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


def _by_name(device: Device) -> str:
    """Return what a person does who knows better."""
    return f"if it is yours, run `edgectl node approve {device.name}`"


def sort_devices(opened: Fleet, rows: Rows, ask: Ask) -> Holders:
    """Return the devices as the newest documents have them."""
    ledger = opened.ledger
    sites = Sites(
        nodes=device_rows.relabelled(
            device_rows.nodes(rows.nodes, ledger), rows.labels
        ),
        current=device_rows.current(rows.replicas, ledger.deployments.values()),
    )
    found = Holders(opened=opened, rows=rows, ask=ask, sites=sites)
    for device in approval.devices(ledger):
        labels = {**device.labels, **rows.labels.get(device.name, {})}
        found.members[device.name] = replace(device, labels=labels)
        doubt = trust.doubt(ledger, device.id)
        if doubt is not None:
            found.doubts[device.name] = doubt.problem
    return found
