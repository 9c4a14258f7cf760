"""Ten layout edits of one PostgreSQL in a row, five of them with a fault in the middle.

Clients outside the lab write to every device all the time, and the host's process table shows which
servers run. Each edit starts from the result of the one before, but also works alone (`-k`).
"""

import itertools
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from edge.tools.lab.controller import LabController
from edge.tools.lab.faults import FaultInjector
from node.device import journal
from tests.support import labs, postgres_image, writer_log
from tests.support.labs import Lab, wait
from tests.support.loaded_database import LoadedDatabase
from tests.support.postgres_processes import Container, PostgresProcesses
from tests.support.strict_shop import NODES
from tests.support.writer_log import WriterLog

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

TIMEOUT = 360
LEASE = "30s"
"""On a busy machine, the default would end although nothing has failed."""
SUCCEEDED = 0
ROLLED_BACK = 6


@dataclass(frozen=True)
class Shop:
    """A manifest with a database, and a web server that needs it."""

    database: str = "db"
    dependant: str = "till"
    failover: str = "available"
    is_per_site: bool = False
    is_together: bool = True
    volumes: tuple[str, ...] = (f"data:{postgres_image.DATA}",)
    is_healthy: bool = True

    @property
    def is_replicated(self) -> bool:
        return self.failover != "none"

    @property
    def database_slot(self) -> str:
        return f"shop/{self.database}" + ("~" if self.is_per_site else ".")

    def manifest(self) -> str:
        placement = f'failover = "{self.failover}"\n'
        if self.failover == "strict":
            placement += f'lease = "{LEASE}"\n'
        if self.is_per_site:
            placement += 'every = "site"\n'
        replicate = f'replicate = {{ every = "10s", failover_after = "{LEASE}", max_lag = "30m" }}'
        health = 'tcp = ":5432", start_period = "3m"'
        if not self.is_healthy:  # it accepts writes, which the rollback must keep
            health = 'tcp = ":5433", start_period = "20s"'
        return f"""name = "shop"
together = {str(self.is_together).lower()}

[workload.{self.database}]
image = "REGISTRY/database:1"
ports = ["5432:5432"]
volumes = {list(self.volumes)}
health = {{ {health}, every = "2s" }}
{replicate if self.is_replicated else ""}
{placement}
[workload.{self.dependant}]
image = "REGISTRY/web:1"
needs = ["{self.database}"]
{placement}"""


@dataclass
class Site:
    """The lab, and its outside observers."""

    lab: Lab
    clients: WriterLog
    servers: PostgresProcesses
    shop: Shop | None = None
    """The manifest that is in effect."""
    powered_off: list[str] = field(default_factory=list)

    def deploy(self, shop: Shop) -> tuple[subprocess.CompletedProcess[str], frozenset[Container]]:
        """Return the result of `edgectl deploy`, and the servers that ran when it ended."""
        path = self.lab.manifest("shop", shop.manifest())
        result = self.lab.edgectl("deploy", "--yes", f"--timeout={TIMEOUT}s", path, code=None)
        print(result.stdout, result.stderr)
        return result, self.servers.running()

    def power_off(self, *machines: str) -> None:
        """Cut the power without `edgectl`, whose start could outlast the switch."""
        for machine in machines:
            self.powered_off.append(machine)
            LabController(self.lab.layout).kill(machine)

    def repair(self) -> None:
        self.lab.lab("heal")
        while self.powered_off:
            self.lab.lab("boot", self.powered_off.pop())

    def wait_until_settled(self, shop: Shop) -> None:
        """Wait until all devices report, and only a manifest's workloads run, both healthy."""
        expected = sorted((name, True) for name in (shop.database, shop.dependant))

        def is_settled() -> bool:
            replicas = self.lab.rows_or_none("ps", "shop")
            states = [each["state"] for each in self.lab.rows_or_none("get", "nodes")]
            workloads = sorted((each["workload"], each["healthy"]) for each in replicas)
            return workloads == expected and states == ["ready"] * len(NODES)

        wait(is_settled, f"{shop} to be healthy", within=TIMEOUT, every=2)
        self.clients.wait_for_write()
        self.shop = shop

    def has_begun_switch(self, node: str, since: float) -> bool:
        events = journal.load(self.lab.layout.machine(node).state / journal.EVENTS_FILE).events
        return any(each.kind == "switching" and each.at > since for each in events)

    def volumes_in_use(self) -> set[str]:
        volumes = self.lab.rows("volumes")["volumes"]
        return {each["volume"] for each in volumes if each["state"] == "in-use"}

    def loss_alerts(self) -> dict[str, dict[str, Any]]:
        """Return the active and resolved alerts about writes that a failover has lost, by ID."""
        alerts = self.lab.rows("alerts", "--all")
        return {each["id"]: each for each in alerts if each["kind"] == "data-left-behind"}


@dataclass(frozen=True)
class Roles:
    """The devices with the original and the copy of the data before an edit."""

    owner: str
    standby: str


def cut_owner_power(site: Site, roles: Roles) -> None:
    site.power_off(roles.owner)


def cut_standby_power(site: Site, roles: Roles) -> None:
    site.power_off(roles.standby)


def cut_hub_power(site: Site, _roles: Roles) -> None:
    site.power_off("hub", "broker")


def cut_site_power(site: Site, roles: Roles) -> None:
    site.power_off(roles.owner, *(each for each in NODES if each != roles.owner))
    assert not site.servers.running()
    site.repair()


def isolate_owner(site: Site, roles: Roles) -> None:
    """Split the owner from all machines. The clients still reach it."""
    others = {"hub", "broker", *NODES} - {roles.owner}
    FaultInjector(LabController(site.lab.layout)).partition([[roles.owner], others])


@dataclass(frozen=True)
class Edit:
    """A change of the manifest. Its fault lasts until the new layout accepts writes."""

    name: str
    changes: dict[str, Any]
    fault: Callable[[Site, Roles], None] | None = None
    is_after_stop: bool = False
    """Whether the fault waits until the old server has ended, not just for a `switching` event."""

    @property
    def loses_owner(self) -> bool:
        return self.fault in {cut_owner_power, isolate_owner}


EDITS = (
    Edit("rename_and_become_strict", {"database": "store", "failover": "strict"}),
    Edit("rename", {"database": "ledger"}, cut_owner_power),
    Edit("change_every", {"is_per_site": True}, cut_hub_power),
    Edit("dissolve_group", {"is_together": False}),
    Edit("reuse_old_name", {"database": "books", "dependant": "ledger"}, isolate_owner),
    Edit("failing_rename", {"database": "broken", "is_healthy": False}),
    Edit("form_group", {"is_together": True}, cut_standby_power),
    Edit("add_volume", {"volumes": (*Shop().volumes, "archive:/archive")}),
    Edit("strict_to_none", {"failover": "none"}),
    Edit("none_to_strict", {"failover": "strict"}, cut_site_power, is_after_stop=True),
)


def manifest_after(shop: Shop, edit: Edit) -> Shop:
    """Return the manifest that stays in effect after an edit."""
    edited = replace(shop, **edit.changes)
    return edited if edited.is_healthy else shop


@pytest.fixture(scope="module")
def running_site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with labs.lab(tmp_path_factory.mktemp("lab"), "--nodes", "3") as lab:
        writer_log.push_releases(lab)
        clients = WriterLog(LoadedDatabase(lab, "shop", postgres_image.PORT))
        with clients.recording(), PostgresProcesses(lab.layout).sampling() as servers:
            yield Site(lab, clients, servers)


@pytest.fixture
def site(running_site: Site) -> Iterator[Site]:
    yield running_site
    running_site.repair()
    for command in ("ps", "volumes", "alerts", "events"):
        print(running_site.lab.edgectl(command, code=None).stdout)


@pytest.mark.parametrize(
    ("edit", "before"),
    list(zip(EDITS, itertools.accumulate(EDITS, manifest_after, initial=Shop()), strict=False)),
    ids=[each.name for each in EDITS],
)
def test_edit_runs_one_copy_and_loses_no_write_silently(
    site: Site, edit: Edit, before: Shop, capsys: pytest.CaptureFixture[str]
) -> None:
    database = site.clients.database
    if site.shop != before:
        assert site.deploy(before)[0].returncode == SUCCEEDED
        site.wait_until_settled(before)
    copied_rows = set(database.committed)
    standby = database.standby() if before.is_replicated else ""
    (old,) = site.servers.running()
    old_alerts = site.loss_alerts()
    site.clients.wait_for_write()
    began_at = max(database.committed.copy().values())

    site.shop = None
    edited = replace(before, **edit.changes)
    after = manifest_after(before, edit)
    with ThreadPoolExecutor(1) as pool:
        since = time.time()
        deploying = pool.submit(site.deploy, edited)
        if edit.fault:
            wait_for_middle(site, edit, old, since)
            edit.fault(site, Roles(old.node, standby))
            wait_for_new_layout(site, old, besides=old.node if edit.loses_owner else "")
            site.repair()
        result, running_at_exit = deploying.result()
    site.wait_until_settled(after)

    lost_rows = database.missing_rows()
    with capsys.disabled():
        downtime = longest_gap(database, began_at)
        print(f"\n{edit.name}: down for {downtime:.1f} s, {len(lost_rows)} rows lost")
    assert not site.servers.overlaps
    assert not site.clients.overlaps()

    (new,) = site.servers.running()
    assert new in site.servers.seen - {old}
    assert new.slot.startswith(after.database_slot)
    assert site.volumes_in_use() == {each.partition(":")[0] for each in after.volumes}
    if edited.is_healthy:
        assert result.returncode == SUCCEEDED
        assert {each.revision for each in running_at_exit} == {new.revision}
    else:
        assert result.returncode == ROLLED_BACK
        assert any(each.slot.startswith(edited.database_slot) for each in site.servers.seen)
        assert {each.revision for each in (*running_at_exit, new)} == {old.revision}

    assert lost_rows.isdisjoint(copied_rows)
    if lost_rows:
        assert edit.loses_owner
        alerts = wait(lambda: site.loss_alerts().keys() - old_alerts, "an alert", within=TIMEOUT)
        print(*(site.loss_alerts()[each]["text"] for each in alerts), sep="\n")
        for row in lost_rows:
            del database.committed[row]


def wait_for_middle(site: Site, edit: Edit, old: Container, since: float) -> None:
    """Wait for the step of an edit's fault, at which no server of the new layout may run yet."""

    def is_due() -> bool:
        if edit.is_after_stop:
            return old not in site.servers.running()
        return any(site.has_begun_switch(node, since) for node in NODES)

    wait(is_due, "the switch", within=TIMEOUT)
    assert site.servers.running() <= {old}


def wait_for_new_layout(site: Site, old: Container, besides: str) -> None:
    def has_started() -> bool:
        return any(e.revision > old.revision and e.node != besides for e in site.servers.running())

    wait(has_started, "a server of the new layout", within=TIMEOUT, every=0.5)
    site.clients.wait_for_write(besides=besides)


def longest_gap(database: LoadedDatabase, since: float) -> float:
    """Return the longest time between two acknowledged writes, in seconds."""
    times = sorted(each for each in database.committed.copy().values() if each >= since)
    return max(later - earlier for earlier, later in itertools.pairwise(times))
