"""The steps of docs/guides/postgresql.md that move a replicated database to a `leader`."""

import re

import pytest
import tomli

from tests.soak.leader import clients, events
from tests.soak.leader.shop import read_manifest, start_shop
from tests.support.manual import DOCS

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]


def read_steps() -> list[dict]:
    """Return the workloads that each step of the guide adds."""
    section = (DOCS / "guides/postgresql.md").read_text().split("\n## Move ")[1].split("\n## ")[0]
    blocks = re.findall(r"```(?:toml|text)\n(.*?)```", section, re.DOTALL)
    return [tomli.loads(block)["workload"] for block in blocks]


def test_a_replicated_database_moves_over_with_every_sale(tmp_path) -> None:
    new_database, importer = read_steps()
    with start_shop(tmp_path, 3, 15, "disk") as shop:
        shop.workload = "pg"
        shop.manifest = read_manifest("replicated.toml")
        workloads = shop.manifest["workload"]
        shop.deploy()
        with clients.running(shop.seller.run):
            shop.wait_for_sales()

            workloads |= new_database
            workloads["pg"]["ports"] = ["5432:5432"]  # for this test's queries
            shop.deploy()
            shop.wait_for_redundancy()

            workloads |= importer
            migrate = workloads.pop("migrate")
            workloads["web"]["needs"] = ["pg", "import"]
            workloads["web"]["env"]["PGHOST"] = "pg"
            shop.deploy()
            shop.wait_for_sales()
            assert not shop.find_lost()

            workloads["web"]["env"]["TZ"] = "UTC"  # any revision repeats the job
            shop.deploy()

            del workloads["db"], workloads["import"], migrate["failover"]
            workloads["migrate"] = migrate | {"needs": ["pg"], "env": {"PGHOST": "pg"}}
            workloads["web"]["needs"] = ["pg", "migrate"]
            shop.deploy()
            assert not events.run_event(shop, "power-cut:leader").lost
