"""The shop's tutti.toml at one lab site, with clients that keep writing."""

import copy
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

import psycopg
import tomli

from edge.model import conditions
from edge.tools.ctl.output.toml import format_manifest
from edge.tools.lab.controller import LabController
from tests.soak.leader import clients
from tests.soak.leader.clients import DirectWriter, Seller
from tests.soak.unattended.hardware import UPLINK, Hardware
from tests.support import labs, postgres_recipe, shop_example
from tests.support.labs import Lab
from tests.support.postgres_image import DATA

SITE = "shop-1"
PATIENCE = 150.0
EVIDENCE_COMMANDS = ("status", "ps", "alerts", "rollout status shop", "events --since 15m")
PRINTED_LINES = 30


class LeaderShop:
    """Sets the shop up as the guide does, and inspects it without the hub."""

    def __init__(self, lab: Lab, copies: int) -> None:
        self.lab = lab
        self.hardware = Hardware(lab, disk_mib=0)
        self.controller = LabController(self.hardware.layout)
        self.devices = self.hardware.devices
        self.members = self.devices[:copies]
        """The devices with a copy. Any other is a witness."""
        self.min_copies = copies - 1
        self.workload = "db"
        self.port = 5432
        """The port that `workload` publishes on each device."""
        self.password = clients.PASSWORD
        self.manifest = read_manifest("tutti.toml")
        self.manifest["workload"]["db"]["ports"] = ["5432:5432"]  # for the direct writers
        self.address = self.hardware.layout.floating_address
        self._certificate = shop_example.write_certificate(lab.folder / "shop.pem", self.address)
        self.client = shop_example.ShopClient(self.address, self._certificate, clients.TIMEOUT)
        self.seller = Seller(self.client.sell)
        self.writers = {name: DirectWriter(name, lab.address(name)) for name in self.members}
        self.excused: set[str] = set()
        """The writes that a test has deliberately given up."""

    def prepare(self, version: int) -> None:
        lab = self.lab
        postgres_recipe.push_shop(lab.registry, lab.folder, version)
        shutil.copy(shop_example.EXAMPLE / "nginx.conf", lab.folder)
        lab.edgectl("node", "approve", *self.devices)
        for device in self.members:
            lab.edgectl("node", "label", device, "db=yes")
        lab.edgectl("site", "address", SITE, self.address)
        self.set_secret("db-password", clients.PASSWORD)
        self.set_secret("tls", self._certificate.read_text())

    def use_database(self, workload: str, port: int) -> None:
        """Point the queries and the direct writers at another workload."""
        self.workload = workload
        self.port = port
        for writer in self.writers.values():
            writer.port = port

    def use_password(self, password: str) -> None:
        """Log in with another password of `postgres` from the next connection on."""
        self.password = password
        for writer in self.writers.values():
            writer.password = password

    def set_secret(self, name: str, value: str) -> None:
        path = self.lab.folder / name
        path.write_text(value)
        self.lab.edgectl("secret", "set", f"shop/{name}", "--site", SITE, f"--from-file={path}")

    def deploy(self, code: int = 0) -> str:
        manifest = copy.deepcopy(self.manifest)
        for workload in manifest["workload"].values():
            image = workload.pop("build", None) or workload["image"].rpartition("/")[2]
            workload["image"] = f"REGISTRY/soak/{image}"
        path = self.lab.manifest("shop", format_manifest(manifest))
        done = self.lab.edgectl("deploy", path, "--yes", "--timeout=4m", code=code)
        return done.stderr + done.stdout

    @contextmanager
    def selling(self) -> Iterator[None]:
        with clients.running(self.seller.run, *(each.run for each in self.writers.values())):
            self.wait_for_sales()
            self.wait_for_redundancy()
            yield

    @contextmanager
    def hub_away(self) -> Iterator[None]:
        for machine in UPLINK:
            self.controller.cut(machine)
        try:
            yield
        finally:
            for machine in UPLINK:
                self.controller.heal(machine)

    def wait_for_hub(self) -> None:
        """Wait until the hub can query every device, and all replicas are healthy."""

        def is_connected() -> bool:
            listing = self.lab.rows_or_none("volumes") or {"unheard": True}
            return not listing["unheard"] and all(row["healthy"] for row in self.lab.rows("ps"))

        self.wait(is_connected, "the devices reconnect", every=2)

    def find_replica(self, device: str) -> dict[str, Any]:
        """Return the status of a device's database, as that device reports it."""
        replicas = self.hardware.read_status(device).get("replicas", ())
        return next((each for each in replicas if each["workload"] == self.workload), {})

    def find_condition(self, device: str, kind: str) -> dict[str, str]:
        """Return the ``code`` and the values of a condition of a device's database."""
        for condition in self.find_replica(device).get("conditions", ()):
            if condition["kind"] == kind:
                return {"code": condition["code"], **condition.get("values", {})}
        return {}

    def is_in_sync(self, device: str) -> bool:
        role = self.find_condition(device, conditions.ROLE)
        return bool(role.get("listed") and role.get("ready"))

    def find_leaders(self) -> list[str]:
        roles = {device: self.find_condition(device, conditions.ROLE) for device in self.members}
        return [name for name, role in roles.items() if role.get("code") == conditions.ROLE_LEADER]

    def leader(self) -> str:
        self.wait(lambda: len(self.find_leaders()) == 1, "one leader")
        return self.find_leaders()[0]

    def standbys(self) -> list[str]:
        leader = self.leader()
        return [device for device in self.members if device != leader]

    def is_redundant(self) -> bool:
        """Return whether the voters list every copy, and commits wait for each."""
        leaders = self.find_leaders()
        if len(leaders) != 1 or not all(map(self.is_in_sync, self.members)):
            return False
        listed = self.find_condition(leaders[0], conditions.ROLE).get("in_sync", "").split()
        synchronous = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'"
        with suppress(psycopg.Error):
            ((count,),) = self.query(leaders[0], synchronous)
            return sorted(listed) == self.members and count == len(listed) - 1
        return False

    def wait_for_redundancy(self, within: float = PATIENCE) -> None:
        self.wait(self.is_redundant, "every copy is current", within=within)

    def wait_for_sales(self) -> None:
        since = time.monotonic()
        self.wait(lambda: clients.is_steady(self.seller.writes[-50:], since), "steady sales")

    def wait(self, ask: Callable[[], Any], what: str, **options: float) -> Any:
        return labs.wait(ask, what, **{"within": PATIENCE, "every": 0.2, **options})

    def connect(self, device: str) -> psycopg.Connection:
        return clients.connect(self.lab.address(device), self.port, self.password)

    def query(self, device: str, statement: str) -> list[tuple]:
        with self.connect(device) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def commits(self) -> list[clients.Write]:
        """Return the acknowledged writes of the direct writers."""
        return [write for writer in self.writers.values() for write in list(writer.writes)]

    def acknowledged(self) -> set[str]:
        sources = (self.seller, *self.writers.values())
        return {write.key for source in sources for write in list(source.writes)} - self.excused

    def find_lost(self) -> set[str]:
        """Return the acknowledged writes that any copy lacks. A standby may still replay them."""
        acknowledged = self.acknowledged()
        deadline = time.monotonic() + 10

        def read_missing(device: str) -> set[str]:
            return acknowledged - {key for (key,) in self.query(device, "SELECT id FROM sales")}

        lost = read_missing(self.leader())
        for device in self.standbys():
            while (missing := read_missing(device) - lost) and time.monotonic() < deadline:
                time.sleep(0.2)
            lost |= missing
        return lost

    def replace(self, device: str, *options: str) -> None:
        """Put new hardware in the place of a dead device, with `edgectl node replace`."""

        def find_dead() -> list[str]:
            rows = (row for row in self.lab.rows("get", "nodes") if row["name"] == device)
            return [row["id"] for row in rows if row["state"] in {"dead", "offline"}]

        (old_id,) = self.wait(find_dead, f"the hub notices the loss of {device}", every=2)
        command = ("node", "replace", device, f"--old-id={old_id}")
        self.lab.edgectl(*command, "--yes", f"--file={old_id}.toml", "--no-wait")
        new_id = self.lab.lab("wipe", device, "--join", f"{old_id}.toml").strip()
        self.lab.edgectl(*command, f"--new-id={new_id}", *options)

    def volume(self, device: str) -> Path:
        """Return the recipe's folder. From PostgreSQL 18 on, it is a subfolder of the volume."""
        store = self.hardware.layout.machine(device).podman_storage_dir
        name, target = self.manifest["workload"][self.workload]["volumes"][0].split(":")
        return store / f"volumes/tutti-shop_{name}/_data" / Path(DATA).relative_to(target)

    def save_evidence(self) -> None:
        """Copy the logs and the hub's view to a folder that outlives the lab."""
        folder = Path(mkdtemp(prefix="leader-evidence-"))
        shutil.copytree(self.hardware.layout.logs, folder, dirs_exist_ok=True)
        script = "edge-node status -o json; edge-node events -n 500; podman ps -a"
        for device in self.devices:
            words = ("lab", "exec", "--name", self.lab.name, device, "--", "sh", "-c", script)
            with suppress(OSError):  # `podman logs` rejects a file that a power cut has torn
                shutil.copytree(
                    self.hardware.layout.machine(device).state / "logs", folder / device
                )
            with suppress(OSError, subprocess.SubprocessError):
                done = self.lab.edgectl(*words, code=None)
                (folder / f"{device}.txt").write_text(done.stdout + done.stderr)
        with (folder / "edgectl.txt").open("w") as file:
            for command in EVIDENCE_COMMANDS:
                done = self.lab.edgectl(*command.split(), code=None)
                output = f"$ edgectl {command}\n{done.stdout}{done.stderr}"
                file.write(output)
                print(*output.splitlines()[-PRINTED_LINES:], sep="\n")
        for device in self.members:
            print(device, self.find_replica(device))
        print(f"the logs are in {folder}")


def read_manifest(name: str) -> dict:
    """Return a manifest of the example, without the till and the head office."""
    manifest = tomli.loads((shop_example.EXAMPLE / name).read_text())
    workloads = manifest["workload"]
    del workloads["report"], workloads["till"], manifest["secret"]["receipt-key"]
    del manifest["values"]["site"], manifest["values"]["footer"]
    shop_example.remove_backup(manifest)
    manifest["rollout"]["healthy_for"] = "1s"
    return manifest


@contextmanager
def start_shop(
    folder: Path, copies: int, version: int, profile: str, *options: str
) -> Iterator[LeaderShop]:
    """Start a lab with three devices, ready for the first deploy."""
    with labs.lab(folder, "--site", f"{SITE}:3", f"--profile={profile}", *options) as lab:
        shop = LeaderShop(lab, copies)
        shop.prepare(version)
        try:
            yield shop
        except BaseException:
            shop.save_evidence()
            raise


def log(text: str) -> None:
    print(time.strftime("%T"), text, f"(load {os.getloadavg()[0]:.0f})", flush=True)
