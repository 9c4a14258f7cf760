"""A complete simulation: devices, hub, broker, network and faults.

The same `Scenario` gives the same trace, whatever this process did before.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from edge.model import Workload
from edge.names import numbered_slot, site_slot
from edge.placement import slot_kinds
from edge.sim import fleet
from edge.sim.broker import Broker
from edge.sim.device.node import Around, Node
from edge.sim.device.runtime import Interval
from edge.sim.hub import Hub
from edge.sim.kernel import Kernel, Line, Trace
from edge.sim.luck import Luck
from edge.sim.network import Network
from edge.sim.operator import Operator
from edge.sim.scenario.scenario import Scenario
from edge.sim.watch import Watch

BOOTS_WITHIN = 1.0
LOOK_EVERY = 10.0


@dataclass(slots=True)
class World:
    """A running scenario, with all its simulated parts."""

    scenario: Scenario
    kernel: Kernel = field(init=False)
    trace: Trace = field(default_factory=Trace)
    network: Network = field(init=False)
    broker: Broker = field(init=False)
    hub: Hub = field(init=False)
    around: Around = field(init=False)
    nodes: dict[str, Node] = field(default_factory=dict)
    record: list[Interval] = field(default_factory=list)
    watch: Watch = field(default_factory=Watch)

    def __post_init__(self) -> None:
        """Build all parts. Nothing happens until `run` is called."""
        scenario = self.scenario
        self.kernel = Kernel(seed=scenario.seed)
        self.network = Network(
            rng=self.kernel.random("network"), weather=scenario.weather
        )
        self.broker = Broker(
            kernel=self.kernel, network=self.network, rng=self.kernel.random("broker")
        )
        self.hub = Hub(kernel=self.kernel, broker=self.broker, trace=self.trace)
        self._build()
        operator = Operator(scenario=scenario, hub=self.hub, nodes=self.nodes)
        operator.introduce(self.watch.signed)
        rng = self.kernel.random("world")
        for _, node in sorted(self.nodes.items()):
            self.kernel.at(rng.random() * BOOTS_WITHIN, node.boot)
        injector = Luck(
            kernel=self.kernel,
            network=self.network,
            broker=self.broker,
            operator=operator,
            watch=self.watch,
            weather=scenario.weather,
            say=self.say,
        )
        injector.come(scenario.faults, scenario.busy)
        self._check_devices()

    def run(self, until: float | None = None) -> "World":
        """Advance the simulation to ``until``, by default the scenario's end."""
        self.kernel.run(self.scenario.lasts if until is None else until)
        return self

    @property
    def slots(self) -> tuple[str, ...]:
        """Return the slots of long-running replicas that are not tied to a device."""
        return self._slots(lambda each: each.run is None)

    @property
    def jobs(self) -> tuple[str, ...]:
        """Return the slots of the jobs that run once per revision.

        Workflow steps are left out, because they may be skipped.
        """
        return self._slots(lambda e: bool(e.run and e.run.is_once and not e.needs))

    def _slots(self, matches: Callable[[Workload], bool]) -> tuple[str, ...]:
        slots: list[str] = []
        for name, workloads in sorted(self.scenario.deployments.items()):
            for workload in filter(matches, workloads):
                numbers = range(1, workload.replicas + 1)
                slots += [
                    numbered_slot(name, workload.name, index) for index in numbers
                ]
                if workload.every == slot_kinds.SITE:
                    sites = workload.sites or sorted(self.scenario.sites)
                    slots += [site_slot(name, workload.name, site) for site in sites]
        return tuple(slots)

    def say(self, kind: str, node: str, text: str) -> None:
        """Add a line to the timeline."""
        self.trace.add(Line(at=self.kernel.now, kind=kind, node=node, text=text))

    def _build(self) -> None:
        specs = fleet.machines(self.scenario.sites, self.scenario.labels)
        self.around = Around(
            kernel=self.kernel,
            network=self.network,
            broker=self.broker,
            trace=self.trace,
            record=self.record,
            names={spec.id: spec.name for spec in specs},
            failures=self.scenario.failures,
        )
        for spec in specs:
            on_start = self.watch.started
            self.nodes[spec.name] = Node(
                machine=spec, around=self.around, checked=on_start
            )

    def _check_devices(self) -> None:
        """Let the monitor check every device, and schedule the next check."""
        for _, node in sorted(self.nodes.items()):
            self.watch.look(node)
        self.kernel.after(LOOK_EVERY, self._check_devices)
