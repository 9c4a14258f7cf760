"""Random manifests and edits with the keys for applications that run at every site."""

from collections.abc import Callable, Sequence
from random import Random

from edge.documents import Node
from tests.sim.combined.facts import PLACEHOLDER, VALUE
from tests.sim.combined.manifests import (
    ROLES,
    ManifestGenerator,
    Table,
    align_group,
    parse,
    toggle,
)

SPLIT_SECRETS = {"password": "site", "key": "node"}
"""The ``per`` of each secret that has several values."""
SHOPS = "shop-*"
SHOP_SHARE = 0.5
MAX_WORKLOADS = 4


class SiteManifestGenerator(ManifestGenerator):
    """Half of its first manifests are a shop: a database, a migration, web servers and tills."""

    def __init__(self, rng: Random, devices: Sequence[Node]) -> None:
        super().__init__(rng, sorted({each.site for each in devices}))
        self._targets = {"site": self._sites, "node": sorted(each.name for each in devices)}
        self._site_weights: dict[Callable[[Table], None], int] = {
            self._set_site_replicas: 3,
            self._toggle_site_pattern: 2,
            self._toggle_site_need: 4,
            self._set_waves: 2,
            self._toggle_order: 2,
            self._make_strict_group: 3,
            self._set_value: 4,
            self._toggle_site_secret: 3,
            self._toggle_node_secret: 2,
            self._set_serves: 2,
        }
        self._feature_weights |= self._site_weights

    def create(self, name: str) -> Table:
        if name != "shop" or self._rng.random() >= SHOP_SHARE:
            return super().create(name)
        table = self._shop(name)
        for _ in range(self._rng.randint(1, 4)):
            table = self._apply_one(table, self._site_weights)
        return table

    def edit_in_site_waves(self, table: Table, first_site: str) -> Table:
        """Return a revision that goes to one site first, and usually changes the workloads."""
        table = self._edit_workloads(table)
        waves = {"waves_by": "site", "waves": [f"site={first_site}", "100%"], "healthy_for": "10s"}
        staged = table | {"rollout": _quick_rollout() | waves}
        return staged if self._accept(staged) else table

    def _edit_workloads(self, table: Table) -> Table:
        edits = {self._rename: 3, self._remove_workload: 2, self._add_workload: 2}
        return self._apply_one(table, edits | {self._set_failover: 2, self._update: 1})

    def _shop(self, name: str) -> Table:
        rng = self._rng
        per_site = {"every": "site", "failover": rng.choice(["strict", "available", "none"])}
        db = self._service() | per_site
        if rng.getrandbits(1):
            self._toggle_replicate({"workload": {"db": db}})
        web = self._service() | {"every": "site", "replicas": rng.randint(1, 2), "needs": ["db"]}
        till = self._service() | {"every": f"role={ROLES[1]}", "needs": ["db", "web"]}
        workloads = {"db": db, "web": web, "till": till}
        if rng.random() < 0.7:
            job = self._service() | per_site | {"run": {"retries": 2}, "needs": ["db"]}
            del job["health"]
            workloads["migrate"] = job
            web["needs"].append("migrate")
        table: Table = {"name": name, "sites": [SHOPS], "workload": workloads}
        if rng.random() < 0.8:
            table["rollout"] = _quick_rollout()
        assert parse(table)
        return table

    def _accept(self, table: Table) -> bool:
        """Declare only the secrets and values that are in use, then validate the manifest."""
        workloads = table["workload"].values()
        used = {name for each in workloads for name in each.get("secrets", ())}
        table["secret"] = {name: {"per": e} for name, e in SPLIT_SECRETS.items() if name in used}
        if not table["secret"]:
            del table["secret"]
        if not any(PLACEHOLDER in each["env"].values() for each in workloads):
            table.pop("values", None)
        return len(workloads) <= MAX_WORKLOADS and parse(table) is not None

    def _set_site_replicas(self, table: Table) -> None:
        self._pick(table).update(every="site", replicas=self._rng.choice([1, 2, 2, 3]))

    def _toggle_site_pattern(self, table: Table) -> None:
        pattern = self._rng.choice([SHOPS, "*-1", self._rng.choice(self._sites)])
        workload = self._pick(table)
        toggle(self._rng.choice([table, workload]), "sites", [pattern])
        align_group(table, workload)

    def _toggle_site_need(self, table: Table) -> None:
        if len(table["workload"]) == 1:
            self._add_workload(table)
        dependant, needed = self._rng.sample(list(table["workload"]), 2)
        table.pop("together", None)
        table["workload"][needed]["every"] = "site"
        toggle(table["workload"][dependant], "needs", [needed])

    def _set_waves(self, table: Table) -> None:
        rollout = table.setdefault("rollout", _quick_rollout())
        rollout["waves_by"] = self._rng.choice(["site", "site", "node"])
        first = self._rng.choice(["1", "50%", f"site={self._sites[-1]}"])
        toggle(rollout, "waves", [first, "100%"])

    def _toggle_order(self, table: Table) -> None:
        workload = self._pick(table)
        workload["ports"] = ["8080:80"]
        toggle(workload, "order", self._rng.choice(["start-first"] * 3 + ["stop-first"]))

    def _make_strict_group(self, table: Table) -> None:
        if len(table["workload"]) == 1:
            self._add_workload(table)
        table["together"] = True
        workload = self._pick(table)
        workload["failover"] = "strict"
        workload.pop("rejoin", None)
        align_group(table, workload)

    def _set_value(self, table: Table) -> None:
        """Override the value for a site or a device. Without a default, the others lack it."""
        if "values" not in table or self._rng.random() < 0.3:
            self._pick(table)["env"]["FREEZER"] = PLACEHOLDER
        values = table.setdefault("values", {})
        if self._rng.random() < 0.9:
            values[VALUE] = "-18"
        kind = self._rng.choice(["site", "site", "node"])
        target = self._rng.choice(self._targets[kind])
        self._builds += 1
        values.setdefault(kind, {})[target] = {VALUE: f"-{self._builds} at {target}"}

    def _toggle_site_secret(self, table: Table) -> None:
        self._toggle_split_secret(self._pick(table), "password")

    def _toggle_node_secret(self, table: Table) -> None:
        workloads = table["workload"].values()
        if per_device := [each for each in workloads if each.get("every", "site") != "site"]:
            self._toggle_split_secret(self._rng.choice(per_device), "key")

    def _toggle_split_secret(self, workload: Table, name: str) -> None:
        target = self._rng.choice([f"${name.upper()}", f"/run/secrets/{name}"])
        toggle(workload.setdefault("secrets", {}), name, target)

    def _set_serves(self, table: Table) -> None:
        self._pick(table)["serves"] = [self._rng.choice(["80:8080", "80:8080", "80:8081", 80])]


def _quick_rollout() -> Table:
    return {"healthy_for": "3s", "progress_deadline": "60s"}
