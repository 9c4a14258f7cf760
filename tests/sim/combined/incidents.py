"""Random faults, most of which hit a device that runs something."""

from collections.abc import Mapping
from typing import Any

from edge.sim import network
from edge.sim.network import BROKER, HUB
from edge.sim.scenario import faults
from edge.sim.scenario.faults import FaultKind, SimFault
from tests.sim.combined.facts import Facts

DEVICE_FAULTS: Mapping[str, tuple[FaultKind, ...]] = {
    "power-cut": ("kill",),
    "crash": ("crash", "crash", "pause", "suspend", "stop"),
    "host-fault": ("full", "full", "clock", "address"),
}
DURATIONS = ((0.5, 4.0), (4.0, 15.0), (15.0, 40.0))
"""Ranges of seconds: a fault may end unnoticed, after a takeover, or after the broker's timeout."""
FAILOVER_SECONDS = 10.0
WEIGHTS = {
    "power-cut": 6, "site-power-cut": 1, "crash": 4, "host-fault": 2, "network": 5, "hub-outage": 4,
}  # fmt: skip


class Incidents:
    """Starts faults, each with its end."""

    def __init__(self, facts: Facts) -> None:
        self.features: set[str] = set()
        self.ends_at = 0.0
        self._facts = facts
        self._rng = facts.simulation.kernel.seeded_rng("incidents")

    def start_random_fault(self) -> None:
        rng = self._rng
        devices = self._facts.devices
        (feature,) = rng.choices(list(WEIGHTS), list(WEIGHTS.values()))
        self.features.add(feature)
        in_use = [each.node for each in self._facts.running()]
        victim = rng.choice([*devices, *in_use * 4])
        if feature in DEVICE_FAULTS:
            offset = rng.choice([-3600.0, 40.0, 86400.0])
            self._start(rng.choice(DEVICE_FAULTS[feature]), node=victim, value=offset)
        elif feature == "site-power-cut":
            for name, device in devices.items():
                if device.site == devices[victim].site:
                    self._start("kill", node=name)
        elif feature == "hub-outage":
            self._start_hub_outage(victim)
        elif rng.random() < 0.2:
            self._start("weather", value=0.2, text="loss 0.2")
        else:
            pairs, text = faults.random_cut(list(devices), rng)
            self._start("cut", pairs=pairs, text=text)

    def force_failover(self) -> str:
        """Cut the power of a device with a service until a standby can take over; return it."""
        in_use = [each.node for each in self._facts.running() if each.attempt is None]
        if not in_use:
            return ""
        victim = self._rng.choice(in_use)
        self.features.add("power-cut")
        self._start("kill", duration=FAILOVER_SECONDS, node=victim)
        return victim

    def stall_link(self, node: str, seconds: float) -> None:
        self.features.add("stalls")
        self._start("stall", duration=seconds, node=node)

    def _start_hub_outage(self, victim: str) -> None:
        host = self._rng.choice([HUB, BROKER])
        if self._rng.random() < 0.3:
            self._start("restart" if host == HUB else "wipe")
        else:
            pairs = network.links_of_host(host, [*self._facts.devices, HUB, BROKER])
            self._start("cut", pairs=pairs, text=f"cut {host}")
        if self._rng.getrandbits(1):
            self.features.add("power-cut")
            self._start("kill", node=victim)

    def _start(self, kind: FaultKind, duration: float = 0.0, **details: Any) -> None:
        facts = self._facts
        duration = duration or self._rng.uniform(*self._rng.choice(DURATIONS))
        until = (
            facts.now if kind in {"stop", "address", "restart", "wipe"} else facts.now + duration
        )
        fault = SimFault(kind=kind, at=facts.now, until=until, **details)
        fault = faults.maybe_cut_uplinks(fault, self._rng)
        facts.simulation.injector.schedule_fault(fault)
        self.ends_at = max(self.ends_at, until)
        affected = {fault.node, *(host for pair in fault.pairs for host in pair)}
        for name in affected & facts.devices.keys() or facts.devices:
            facts.disturbed_at[name] = max(facts.disturbed_at[name], until)
