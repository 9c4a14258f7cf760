"""The part of `tests.bench.failover` that compares a `leader` database with Patroni."""

import random
import time
from collections.abc import Collection, Iterable, Iterator

from edge.tools.lab import processes
from edge.tools.lab.layout import LabMachine
from node.device.state_files import StateFolder
from node.failover.state_store import LIMIT_FILE
from node.lease.limit import LimitRecord
from tests.bench import fleet as fleets
from tests.bench import measure, patroni, usage
from tests.bench.fleet import Fleet
from tests.bench.measure import BenchFailed, Measurement, Report, Target
from tests.bench.patroni import PatroniCluster
from tests.bench.tunnels import Tunnels
from tests.soak.leader import clients, events
from tests.soak.leader.clients import DirectWriter
from tests.soak.leader.shop import SITE, LeaderShop
from tests.support import postgres_recipe, shop_example

OUTAGE = "database: outage after a power cut of the primary"
BOOT = "database: outage after a boot without the primary"
LOST = "database: acknowledged writes lost"
LATENCY = "database: latency of a commit"
MEMORY = "database: memory on each device"
PSS = f"{MEMORY}, PSS"
TIMES_PATRONI_AT_MOST = {OUTAGE: 1 / 3, BOOT: 0.8}
AGREEMENT_TIMEOUT = 90.0
COMMITS = 500
SINGLE_PORT = 5433
CREATE_TABLE = (shop_example.EXAMPLE / "app/migrations/001-sales.sql").read_text()
SINGLE = f"""
name = "single"
public = ["PASSWORD"]

[workload.postgres]
image = "REGISTRY/soak/postgres:17-trixie"
user = "postgres"
command = ["sh", "-ec", '''
    echo "$PASSWORD" | initdb --data-checksums --pwfile=/dev/stdin
    echo "host all all all scram-sha-256" >> $PGDATA/pg_hba.conf
    exec postgres -h "*"''']
env = {{ PASSWORD = "{clients.PASSWORD}" }}
ports = ["{SINGLE_PORT}:5432"]
volumes = ["data:/var/lib/postgresql/data"]
health = {{ tcp = ":5432", start_period = "2m" }}
"""


def run_trials(power_cuts: int, boots: int) -> Report:
    """Cut the power of each system's primary, and then boot the site without its primary."""
    with fleets.fleet("--site", f"{SITE}:3", "--profile=disk") as fleet:
        shop = LeaderShop(fleet.lab, copies=3)
        shop.prepare(postgres_recipe.VERSIONS[0])
        tunnels = Tunnels(fleet.layout)
        if boots:
            _restart_daemons(fleet)
        figures = _measure_single(fleet)
        figures += _measure_leader(fleet, shop, power_cuts, boots)
        figures += _measure_patroni(shop, tunnels, power_cuts, boots)
    figures = [figure for figure in figures if figure.values]
    figures.sort(key=lambda figure: (OUTAGE, BOOT, LOST, LATENCY, MEMORY, PSS).index(figure.what))
    outages = (
        "An outage ends with the first commit on any device, or for the shop with the first sale at"
        " its floating address. Patroni runs outside containers, and in outages without tunnels."
    )
    latency = (
        f"For the latency, tutti and patroni both replicate through {tunnels.implementation}."
        " Each commit waits for both standbys. Only Tutti's packets also pass veth pairs and NAT."
    )
    memory = "Tutti's memory includes edge-node, conmon, the lease guard and any wireguard-go."
    notes = (outages, latency, memory)
    targets = tuple(_list_targets(figures))
    return Report(bench="failover", figures=tuple(figures), targets=targets, notes=notes)


def _list_targets(figures: list[Measurement]) -> Iterator[Target]:
    medians = {(figure.what, figure.who): figure.median for figure in figures}
    for what, at_most in TIMES_PATRONI_AT_MOST.items():
        if (what, "tutti") in medians:
            yield Target(
                what=f"{what}, relative to Patroni",
                value=medians[what, "tutti"] / medians[what, "patroni"],
                at_most=at_most,
                unit="×",
                is_required=what == OUTAGE,
            )
    lost = sum(figure.most for figure in figures if figure.what == LOST)
    yield Target(what=f"{LOST} by either", value=lost, at_most=0, unit="", is_required=True)


def _restart_daemons(fleet: Fleet) -> None:
    """Let each daemon time a start without its neighbours, which share the CPUs only in a lab."""
    for node in fleet.layout.nodes:
        measure.wait_quiet()
        fleet.lab.lab("restart", node.name)


def _measure_single(fleet: Fleet) -> list[Measurement]:
    fleet.edgectl("deploy", fleet.lab.manifest("single", SINGLE), "--yes")
    (row,) = fleet.lab.rows("ps")
    address = fleet.lab.address(row["node"])
    with clients.connect(address, SINGLE_PORT) as connection:
        connection.execute(CREATE_TABLE)
    figures = [
        _measure_commits("one server", address, SINGLE_PORT),
        *_measure_memory("one server", _container_processes(fleet, "single", "postgres")),
    ]
    fleet.remove("single")
    return figures


def _measure_leader(
    fleet: Fleet, shop: LeaderShop, power_cuts: int, boots: int
) -> list[Measurement]:
    shop.deploy()
    shop.wait_for_redundancy()
    figures = [
        _measure_commits("tutti", fleet.lab.address(shop.leader()), 5432),
        *_measure_memory("tutti", (_member_processes(fleet, e) for e in fleet.layout.nodes)),
        *_measure_memory("tutti, container only", _container_processes(fleet, "shop", "db")),
    ]

    def run_event(event: str) -> events.Result:
        _pause()
        return events.run_event(shop, event)

    if boots:
        _wait_for_extension_limit(shop)
    with shop.selling():
        cut = [run_event("power-cut:leader") for _ in range(power_cuts)]
        booted = [run_event("site-power-cut:leader") for _ in range(boots)]
    shop.wait_for_hub()
    fleet.remove("shop")
    for what, results in ((OUTAGE, cut), (BOOT, booted)):
        figures.append(_seconds(what, "tutti", (each.database_outage for each in results)))
        figures.append(_seconds(what, "tutti, whole shop", (each.outage for each in results)))
    return [*figures, _count_lost("tutti", [*cut, *booted][-1].lost)]


def _wait_for_extension_limit(shop: LeaderShop) -> None:
    """Wait for the agreement that a new site reaches in its first minute (`node.lease.limit`)."""
    folders = [StateFolder(node.state) for node in shop.hardware.layout.nodes]
    deadline = time.monotonic() + AGREEMENT_TIMEOUT
    while not all((each.load(LIMIT_FILE) or LimitRecord()).agreed for each in folders):
        if time.monotonic() > deadline:
            measure.progress("warning: a daemon has started slowly, so a boot takes over a minute")
            return
        time.sleep(1)


def _measure_patroni(
    shop: LeaderShop, tunnels: Tunnels, power_cuts: int, boots: int
) -> list[Measurement]:
    cluster = PatroniCluster(shop.hardware.layout)
    for device in shop.devices:
        cluster.start(device)
    address = cluster.addresses[_wait_for_primary(shop, cluster)]
    with clients.connect(address, patroni.PORT) as connection:
        connection.execute(CREATE_TABLE)
    figures = _measure_patroni_commits(address, tunnels)
    figures += _measure_memory("patroni", map(cluster.processes, shop.devices))
    writers = [DirectWriter(name, host, patroni.PORT) for name, host in cluster.addresses.items()]
    with clients.running(*(writer.run for writer in writers)):
        cut = [_fail_patroni(shop, cluster, writers, is_boot=False) for _ in range(power_cuts)]
        booted = [_fail_patroni(shop, cluster, writers, is_boot=True) for _ in range(boots)]
    address = cluster.addresses[_wait_for_primary(shop, cluster)]
    with clients.connect(address, patroni.PORT) as connection:
        stored = {key for (key,) in connection.execute("SELECT id FROM sales")}
    lost = {write.key for writer in writers for write in writer.writes} - stored
    figures += (_seconds(OUTAGE, "patroni", cut), _seconds(BOOT, "patroni", booted))
    return [*figures, _count_lost("patroni", lost)]


def _measure_patroni_commits(address: str, tunnels: Tunnels) -> list[Measurement]:
    direct = _measure_commits("patroni, no tunnels", address, patroni.PORT)
    with tunnels.carry(patroni.PORT):
        tunnelled = _measure_commits("patroni", address, patroni.PORT)
        if tunnels.fewest_packets() < COMMITS:
            raise BenchFailed("cannot compare the latency: Patroni has bypassed the tunnels")
    return [tunnelled, direct]


def _wait_for_primary(shop: LeaderShop, cluster: PatroniCluster) -> str:
    return shop.wait(cluster.find_primary, "Patroni has two synchronous standbys", every=1)


def _fail_patroni(
    shop: LeaderShop, cluster: PatroniCluster, writers: list[DirectWriter], *, is_boot: bool
) -> float:
    """Cut the power as Tutti's trials do, and return the outage."""

    def list_writes() -> list[clients.Write]:
        return [write for writer in writers for write in list(writer.writes)]

    def boot(device: str) -> None:
        shop.hardware.power_on(device)
        cluster.start(device)

    primary = _wait_for_primary(shop, cluster)
    _pause()
    if is_boot:
        events.power_off_uncleanly(shop, *shop.devices)
        began_at = time.monotonic()
        for device in sorted(set(shop.devices) - {primary}):
            boot(device)
    else:
        began_at = time.monotonic()
        shop.hardware.power_off(primary)
    shop.wait(lambda: clients.is_steady(list_writes(), began_at), "Patroni commits again")
    boot(primary)
    _wait_for_primary(shop, cluster)
    outage = clients.longest_outage(list_writes(), began_at, time.monotonic())
    measure.progress(f"patroni lost {primary}: outage {outage:.1f} s")
    return outage


def _pause() -> None:
    """Let the site settle, and let the failure come at any point between two renewals."""
    time.sleep(5 + 2 * random.random())


def _container_processes(fleet: Fleet, deployment: str, workload: str) -> list[set[int]]:
    return [
        usage.process_tree(container["State"]["Pid"])
        for container in fleet.containers(deployment)
        if container["Config"]["Labels"]["tutti.workload"] == workload
    ]


def _member_processes(fleet: Fleet, node: LabMachine) -> set[int]:
    """Return a device's database, and the programs that do the work of Patroni and etcd for it."""
    (container,) = fleets.inspect(node, "label=tutti.workload=db")
    state = container["State"]
    is_on_device = processes.match_network_namespace(processes.namespace_id(node.namespace_path))
    return {
        *usage.process_tree(state["Pid"]),
        state["ConmonPid"],
        fleet.agent(node.name),
        *usage.find_processes("guard.sh", f"{node.run}/"),
        *filter(is_on_device, usage.find_processes("wireguard-go")),
    }


def _measure_commits(who: str, address: str, port: int) -> Measurement:
    measure.wait_quiet()
    latencies = []
    with clients.connect(address, port) as connection:
        for number in range(COMMITS):
            sent_at = time.monotonic()
            clients.insert_sale(connection, f"latency-{who}-{number}")
            latencies.append(1e6 * (time.monotonic() - sent_at))
    return Measurement(what=LATENCY, who=who, unit="µs", values=tuple(latencies))


def _measure_memory(who: str, members: Iterable[set[int]]) -> list[Measurement]:
    sizes = [usage.memory(pids) for pids in members]
    return [
        Measurement(what=MEMORY, who=who, unit="MiB", values=tuple(each.alone for each in sizes)),
        Measurement(what=PSS, who=who, unit="MiB", values=tuple(each.pss for each in sizes)),
    ]


def _seconds(what: str, who: str, values: Iterable[float]) -> Measurement:
    return Measurement(what=what, who=who, unit="s", values=tuple(values))


def _count_lost(who: str, keys: Collection[str]) -> Measurement:
    return Measurement(what=LOST, who=who, unit="", values=(len(keys),))
