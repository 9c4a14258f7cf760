"""Follows docs/guides/postgresql.md at a running shop, with the guide's own commands and blocks."""

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import tomli

from tests.soak.leader.shop import LeaderShop
from tests.support import manual, postgres_recipe

PAGE = "guides/postgresql.md"


def read_blocks(anchor: str, *languages: str) -> list[str]:
    """Return a section's code blocks in these languages."""
    blocks = manual.FENCED_BLOCK.findall(manual.section(f"{PAGE}#{anchor}"))
    return [text for language, text in blocks if language in languages]


def run_commands(shop: LeaderShop, script: str, names: Mapping[str, str] | None = None) -> str:
    """Run commands of the guide with the shop's names, and return their output.

    The guide's `n1` is the leader. ``names`` has further replacements.
    """
    volume, _ = shop.manifest["workload"][shop.workload]["volumes"][0].split(":")
    script = script.replace("@n1", "@LEADER").replace("shop/db@", f"shop/{shop.workload}@")
    script = script.replace("shop/data@", f"shop/{volume}@")
    for old, new in {**(names or {}), "@LEADER": f"@{shop.leader()}"}.items():
        script = script.replace(old, new)
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(
        ("sh", "-ec", script),
        cwd=shop.lab.folder,
        env=shop.lab.environment | {"PATH": path},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
    return done.stdout


class Upgrade:
    """The guide's three steps from the shop's current database to the workload ``new``."""

    def __init__(self, shop: LeaderShop, new: str = "pg", version: int = 18, port: int = 5433):
        self.old = shop.workload
        self.old_port = shop.port
        self._shop = shop
        self._new = new
        self._version = version
        self._port = port
        self._rollout = dict(shop.manifest["rollout"])
        self._workloads = shop.manifest["workload"]
        self._migrate = self._workloads["migrate"]
        names = {'"db"': '"OLD"', '"pg"': f'"{new}"', '"OLD"': f'"{self.old}"'}
        names |= {".pg]": f".{new}]", "pgdata:": f"{new}data:", "postgres18": f"recipe-{new}"}
        names['/var/lib/postgresql"'] = f'{postgres_recipe.find_volume(version)}"'
        self._steps = []
        anchor = "upgrade-to-a-new-major-version"
        for block in read_blocks(anchor, "toml", "text"):
            text = block
            for before, after in names.items():
                text = text.replace(before, after)
            self._steps.append(tomli.loads(text))

    def add_database(self) -> None:
        shop = self._shop
        image = f"recipe-{self._new}"
        postgres_recipe.push_recipe(shop.lab.registry, shop.lab.folder, self._version, image)
        self._workloads |= self._steps[0]["workload"]
        self._workloads[self._new]["ports"] = [f"{self._port}:5432"]  # for the direct writers
        shop.deploy()

    def import_data(self) -> None:
        """Deploy the import. The direct writers stay with the old database until it has ended."""
        step = self._steps[1]
        self._shop.manifest["rollout"] |= step["rollout"]
        self._workloads.pop("migrate", None)
        self._workloads["import"] = step["workload"]["import"]
        web = self._workloads["web"]
        web["needs"] = step["workload"]["web"]["needs"]
        web["env"] |= step["workload"]["web"]["env"]
        self._shop.deploy()
        self._shop.use_database(self._new, self._port)

    def remove_old(self) -> None:
        del self._workloads[self.old], self._workloads["import"]
        self._shop.manifest["rollout"] = self._rollout
        self._migrate.pop("failover", None)
        changes = {"needs": [self._new], "env": {"PGHOST": self._new}}
        self._workloads["migrate"] = self._migrate | changes
        self._workloads["web"]["needs"] = ["migrate"]
        self._shop.deploy()
