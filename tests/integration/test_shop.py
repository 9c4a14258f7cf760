"""docs/examples/shop at three sites, while a client on each LAN sells through the site's address.

The tests share one lab and run in order. Only the first shop has the three devices that a strict
failover needs. All shops use the same floating address, on LANs that cannot reach each other.
"""

import csv
import itertools
import json
import math
import os
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from edge.ctl.output.exits import ExitCode
from edge.lab.controller import LabController
from tests.soak import images
from tests.support import image_builders, labs, lan_host, namespaces, programs, shop_example
from tests.support.labs import Lab, wait
from tests.support.podman_box import podman_box, run
from tests.support.shop_example import PRICE

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
FIRST, SECOND, THIRD = "shop-1", "shop-2", "shop-3"
FIRST_DEVICES = ("n1", "n2", "n3")
SECOND_DEVICE = "n4"
CURRENCIES = {FIRST: "EUR", SECOND: "CHF", THIRD: "EUR"}
SALE_INTERVAL = 0.1
SYNC_INTERVAL = 10.0
PATIENCE = 240.0


@dataclass(frozen=True)
class Sale:
    """One request, with the monotonic time of its end."""

    id: str
    at: float
    error: str
    reply: dict[str, str]


class Seller:
    """A machine on a shop's LAN that keeps selling, and never repeats a request."""

    def __init__(self, lab: Lab, site: str) -> None:
        self.site = site
        self.sales: list[Sale] = []
        self.excused: set[str] = set()
        """The sales whose loss a failover has reported."""
        name = lab.lab("add", "--client", "--site", site).strip()
        self.namespace = lab.layout.machine(name).namespace_path
        certificate = lab.folder / "certificates" / site
        self._client = shop_example.ShopClient(lab.layout.floating_address, certificate, 10.0)
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._sell, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopping.set()
        self._thread.join()

    def since(self, start: float) -> list[Sale]:
        return [sale for sale in self.sales if sale.at >= start]

    def confirmed(self, before: float = math.inf) -> set[str]:
        return {sale.id for sale in self.sales if not sale.error and sale.at < before}

    def stored(self) -> dict[str, int]:
        with namespaces.entered(self.namespace):
            return self._client.list_sales()

    def missing(self) -> set[str]:
        return self.confirmed() - self.stored().keys() - self.excused

    def wait_for_sales(self, version: str) -> None:
        """Wait for twenty new sales in a row, with the shop's own values."""
        start = time.monotonic()
        expected = [{"site": self.site, "currency": CURRENCIES[self.site], "version": version}] * 20
        wait(
            lambda: [sale.reply for sale in self.since(start)[-20:]] == expected,
            f"{self.site} sells with version {version}",
            within=PATIENCE,
        )

    def _sell(self) -> None:
        with namespaces.entered(self.namespace):
            for number in itertools.count():
                sale = f"{self.site}-{number}"
                try:
                    reply = self._client.sell(sale)
                except shop_example.ERRORS as error:
                    self.sales.append(Sale(sale, time.monotonic(), repr(error), {}))
                else:
                    self.sales.append(Sale(sale, time.monotonic(), "", reply))
                if self._stopping.wait(SALE_INTERVAL):
                    return


class ShopChain:
    """The operator's copy of the project, and the shops."""

    def __init__(self, lab: Lab, builder: Path, cleanup: ExitStack) -> None:
        self.lab = lab
        self.project = shop_example.copy_project(lab.folder / "shop")
        self.sellers: dict[str, Seller] = {}
        self._environment = {**lab.environment, "EDGE_BUILDER": str(builder)}
        self._cleanup = cleanup

    def deploy(self, *words: str, code: int = 0) -> str:
        command = ("deploy", *words, "--yes", "--timeout=10m")
        done = programs.run(
            programs.EDGECTL, command, environment=self._environment, folder=self.project
        )
        print(done.stderr, done.stdout)
        assert done.returncode == code, self.lab.logs()
        return done.stderr + done.stdout

    def prepare_site(self, site: str, till: str) -> None:
        """Give a shop its own LAN with a client, and run the guide's commands for it."""
        lab = self.lab
        address = lab.layout.floating_address
        certificate = shop_example.write_certificate(lab.folder / "certificates" / site, address)
        self.sellers[site] = Seller(lab, site)
        machines = (*lab.layout.nodes, *lab.layout.clients)
        sites = {each.site for each in machines}
        lab.lab("partition", *(",".join(m.name for m in machines if m.site == s) for s in sites))
        lab.edgectl("node", "approve", *(e.name for e in lab.layout.nodes if e.site == site))
        lab.edgectl("node", "label", till, "role=till")
        lab.edgectl("site", "address", site, address)
        lab.edgectl("secret", "generate", "shop/db-password", "--site", site)
        lab.edgectl("secret", "generate", "shop/receipt-key", "--node", till)
        lab.edgectl("secret", "set", "shop/tls", "--site", site, "--from-file", str(certificate))

    def open_shop(self, site: str, version: str) -> None:
        seller = self.sellers[site]
        seller.start()
        self._cleanup.callback(seller.stop)
        seller.wait_for_sales(version)

    def edit(self, version: str, migration: str, statement: str) -> None:
        shop_example.set_version(self.project, version)
        (self.project / "app/migrations" / migration).write_text(statement)

    def device_of(self, workload: str) -> str:
        """Return the device that runs a workload of the first shop."""
        (row,) = (e for e in self.lab.rows("ps") if e["replica"] == f"{workload}~{FIRST}")
        return row["node"]

    def wait_until_healthy(self) -> None:
        def is_healthy() -> bool:
            rows = self.lab.rows_or_none("ps")
            return bool(rows) and all(row["healthy"] for row in rows)

        wait(is_healthy, "all replicas are healthy", within=PATIENCE, every=2)

    def all_devices_answer(self) -> bool:
        listing = self.lab.rows_or_none("volumes")
        return bool(listing) and not listing["unheard"]

    def diverged_volumes(self) -> list[dict]:
        listing = json.loads(self.lab.edgectl("volumes", "-o", "json", code=None).stdout)
        return [each for each in listing["volumes"] if each["state"] == "diverged"]

    def has_recent_copy(self) -> bool:
        volumes = self.lab.rows("volumes")["volumes"]
        ages = (each["age"] for each in volumes if each["state"] == "copy")
        return any(age is not None and age < SYNC_INTERVAL for age in ages)

    def read_version(self, volume: dict) -> dict[str, int]:
        """Return the sales in a version of the database's volume."""
        archive = self.lab.folder / f"{volume['id']}.tar"
        name = f"shop/data@{volume['node']}"
        self.lab.edgectl("volumes", "backup", name, str(archive), "--from", volume["id"])
        data = archive.with_suffix("")
        data.mkdir()
        run("tar", "--extract", "--no-same-owner", f"--file={archive}", f"--directory={data}")
        return shop_example.read_sales(data)

    def events(self, kind: str) -> list[dict]:
        lines = self.lab.edgectl("events", "--after=0", "-o", "json").stdout.splitlines()
        return [each for each in map(json.loads, lines) if each["kind"] == kind]

    def migration_runs(self) -> list[dict]:
        return self.lab.rows("runs", "shop/migrate")

    @contextmanager
    def selling(self, *, interrupted: str = "") -> Iterator[None]:
        """Check that no shop loses a sale, and that only ``interrupted`` fails a request."""
        start = time.monotonic()
        yield
        for site, seller in self.sellers.items():
            seller.wait_for_sales("2")
            sales = seller.since(start)
            failed = [sale for sale in sales if sale.error]
            print(f"{site}: {len(failed)} of {len(sales)} requests failed")
            assert bool(failed) == (site == interrupted), failed
            assert seller.missing() == set()

    @contextmanager
    def hub_away(self) -> Iterator[None]:
        self.lab.cut_hub_and_broker()
        try:
            yield
        finally:
            for machine in ("hub", "broker"):
                LabController(self.lab.layout).heal(machine)


@contextmanager
def start_chain(folder: Path) -> Iterator[ShopChain]:
    with (
        labs.lab(folder, "--site", f"{FIRST}:3,{SECOND}:1,office:1") as lab,
        lan_host.attach_host(lab) as workstation,
        podman_box(f"shop{os.getpid()}") as box,
        ExitStack() as cleanup,
    ):
        images.push_base_images(lab.registry, folder, "docker.io/library", images.SHOP_IMAGES)
        builder = image_builders.podman_program(box, Path("/run/netns", workstation.namespace))
        yield ShopChain(lab, builder, cleanup)


@pytest.fixture(scope="module")
def chain(tmp_path_factory) -> Iterator[ShopChain]:
    with start_chain(tmp_path_factory.mktemp("shop")) as chain:
        chain.prepare_site(FIRST, till="n3")
        chain.prepare_site(SECOND, till=SECOND_DEVICE)
        chain.deploy("office.toml")
        chain.deploy()
        for site in (FIRST, SECOND):
            chain.open_shop(site, "1")
        yield chain


@pytest.mark.parametrize(("site", "till"), [(FIRST, "n3"), (SECOND, SECOND_DEVICE)])
def test_a_till_sells_in_its_own_shop(chain: ShopChain, site: str, till: str) -> None:
    with namespaces.open_socket(chain.sellers[site].namespace) as scanner:
        scanner.connect((chain.lab.address(till), 9100))
        scanner.sendall(b"199\n")
        sale, price, currency, *_ = scanner.recv(1000).decode().split()
    assert (price, currency) == ("1.99", CURRENCIES[site])
    assert [name for name, seller in chain.sellers.items() if sale in seller.stored()] == [site]


def test_an_update_with_a_migration_fails_no_request(chain: ShopChain) -> None:
    """The new service needs the new column, and nginx is replaced on its published port."""
    chain.edit("2", "002-channel.sql", "ALTER TABLE sales ADD COLUMN channel text")
    old_insert = "cents) VALUES (%s, %s)"
    replace_text(chain.project / "app/web.py", old_insert, "cents, channel) VALUES (%s, %s, 'web')")
    replace_text(chain.project / "tutti.toml", "reload =", 'env = { TZ = "UTC" }\nreload =')
    with chain.selling():
        chain.deploy()
    first, second = (chain.sellers[site].sales for site in (FIRST, SECOND))
    first_ended = max(sale.at for sale in first if sale.reply.get("version") == "1")
    assert all(sale.at > first_ended for sale in second if sale.reply.get("version") == "2")


def replace_text(path: Path, old: str, new: str) -> None:
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new))


def test_a_bad_update_stops_at_the_first_shop_after_a_restore_point(chain: ShopChain) -> None:
    """Its migration succeeds and erases all prices; then its web service crashes."""
    database = chain.device_of("db")
    if chain.device_of("migrate") == database:
        other = min(set(FIRST_DEVICES) - {database})
        chain.lab.edgectl("move", f"shop/migrate~{FIRST}", "--to", other)
    containers = chain.lab.containers(SECOND_DEVICE, "shop")
    runs = chain.migration_runs()
    chain.edit(shop_example.BAD_VERSION, "003-mistake.sql", "UPDATE sales SET cents = 0")
    sold = chain.sellers[FIRST].confirmed()
    with chain.selling():
        output = chain.deploy(code=ExitCode.ROLLOUT_FAILED)
        chain.wait_until_healthy()
    migrated_on = {each["node"] for each in chain.migration_runs() if each not in runs}
    assert migrated_on
    assert migrated_on <= set(FIRST_DEVICES) - {database}
    assert chain.lab.containers(SECOND_DEVICE, "shop") == containers
    assert all(chain.sellers[SECOND].stored().values())
    damaged = chain.sellers[FIRST].stored()
    assert {damaged[sale] for sale in sold} == {0}
    points = chain.lab.rows("volumes")["restore_points"]
    (point,) = (each for each in points if each["id"] in output)
    restored = chain.read_version(point)
    assert {restored.get(sale) for sale in sold} == {PRICE}


def test_a_new_shop_gets_the_good_revision_without_a_deploy(chain: ShopChain) -> None:
    with chain.selling():
        device = chain.lab.lab("add", "--site", THIRD).strip()
        chain.prepare_site(THIRD, till=device)
        chain.lab.edgectl("site", "voters", THIRD, "--add", device)
        chain.lab.edgectl("secret", "sync")
        chain.wait_until_healthy()
        chain.open_shop(THIRD, "2")


def test_a_drain_moves_the_database_with_every_sale(chain: ShopChain) -> None:
    """The database stops for its last sync, so only the uncordon goes unnoticed."""
    device = chain.device_of("db")
    runs = chain.migration_runs()
    with chain.selling(interrupted=FIRST):
        chain.lab.edgectl("node", "drain", device, "--wait", f"--timeout={PATIENCE:.0f}s")
    target = chain.device_of("db")
    assert target in set(FIRST_DEVICES) - {device}
    with chain.selling():
        chain.lab.edgectl("node", "uncordon", device)
        chain.wait_until_healthy()
        wait(chain.has_recent_copy, "a standby has a copy again", within=PATIENCE, every=2)
    assert chain.device_of("db") == target
    assert chain.diverged_volumes() == []
    assert chain.migration_runs() == runs


def test_the_database_fails_over_without_the_hub(chain: ShopChain) -> None:
    seller = chain.sellers[FIRST]
    device = chain.device_of("db")

    def find_lags() -> list[float]:
        causes = (each.get("cause", "") for each in chain.events("replication"))
        return [float(each.removeprefix("lag ")) for each in causes if each.startswith("lag ")]

    with chain.selling(interrupted=FIRST):
        with chain.hub_away():
            lost_at = time.monotonic()
            LabController(chain.lab.layout).kill(device)
            seller.wait_for_sales("2")
            print(f"selling again after {time.monotonic() - lost_at:.0f} s")
        (lag,) = wait(find_lags, "the failover's event", within=PATIENCE, every=2)
        lost = seller.missing()
        print(f"{len(lost)} sales were lost; the event states {lag} s")
        assert lost.isdisjoint(seller.confirmed(before=lost_at - lag))
        seller.excused = lost
        chain.lab.lab("boot", device)
        chain.wait_until_healthy()
        (diverged,) = wait(chain.diverged_volumes, "the lost device's data", every=2)
        assert lost <= chain.read_version(diverged).keys()


def test_a_shop_returns_from_a_power_cut_without_the_hub(chain: ShopChain) -> None:
    runs = chain.migration_runs()
    with chain.selling(interrupted=FIRST):
        with chain.hub_away():
            for device in FIRST_DEVICES:
                LabController(chain.lab.layout).kill(device)
            booted_at = time.monotonic()
            for device in FIRST_DEVICES:
                chain.lab.lab("boot", device)
            chain.sellers[FIRST].wait_for_sales("2")
            print(f"selling again after {time.monotonic() - booted_at:.0f} s")
        wait(chain.all_devices_answer, "the devices reconnect", within=PATIENCE, every=2)
        chain.wait_until_healthy()
    assert chain.migration_runs() == runs


def test_every_shop_reports_to_the_head_office(chain: ShopChain) -> None:
    expected = Counter()
    for site, seller in chain.sellers.items():
        seller.stop()
        sales = seller.stored()
        expected[site, "sales"] = len(sales)
        expected[site, CURRENCIES[site]] = sum(sales.values())
    chain.lab.edgectl("run", "shop/report", "--all")
    reported = Counter()
    for row in csv.DictReader(chain.lab.edgectl("run", "office/merge").stdout.splitlines()):
        reported[row["site"], "sales"] += int(row["sales"])
        reported[row["site"], row["currency"]] += int(row["cents"])
    assert reported == expected
