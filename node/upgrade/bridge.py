"""Starts the first trial on a device whose image has no updater (Tutti 0.2.0).

The job of `edgectl upgrade --bridge` runs this module from the new root file system, in a chroot on
the old system. The new system's updater finds the record, and commits or rolls back.
"""

import json
import shutil
import sys
from pathlib import Path
from typing import Any

import msgspec

from edge.errors import EdgeError
from edge.upgrades import releases
from edge.upgrades.older_releases.bridge import OLD_SCHEMA, BridgeOrder
from edge.util import files
from node import settings
from node.upgrade import boot_loader
from node.upgrade.exchange import Exchange
from node.upgrade.messages import Health, Record
from node.upgrade.slots import SlotInstaller


def trial_record(order: BridgeOrder, status: dict[str, Any]) -> Record:
    """Return the record of the trial, given the old daemon's ``status.json``."""
    peers = status.get("site_view", {}).get("peers", ())
    baseline = Health(
        hub="direct" if status["hub"] == "connected" else "proxy",
        neighbours=sum(each["state"] == "alive" for each in peers),
        replicas={
            f"{each['slot']} revision {each['version']}": bool(each.get("healthy"))
            for each in status["replicas"]
        },
        problem=status.get("trouble", ""),
    )
    return Record(
        system=order.release.system,
        architecture=order.release.architecture,
        floor=order.floor,
        phase="trial",
        attempts=1,
        candidate=releases.release_id(order.release),
        baseline=baseline,
        healthy_for=order.healthy_for,
        deadline=order.deadline,
        schema=OLD_SCHEMA,
    )


def main(folder: Path) -> None:
    """Install the release in ``folder``, remove the folder, and prepare the trial's boot."""
    order = msgspec.json.decode((folder / "order.json").read_bytes(), type=BridgeOrder)
    exchange = Exchange(settings.load(Path("/run/tutti/node.toml"), {}, {}))
    installer = SlotInstaller()
    installer.stage(order.release, {each.name: folder / each.name for each in order.release.blobs})
    shutil.rmtree(folder)
    boot_loader.write_file(Path("/efi/floor"), f"{order.floor}\n".encode())
    status = json.loads((exchange.settings.run / "status.json").read_bytes())
    files.make_folder(exchange.updater_folder)
    exchange.write_record(trial_record(order, status))
    installer.activate(order.deadline)


if __name__ == "__main__":
    try:
        main(Path(sys.argv[1]))
    except (EdgeError, OSError) as error:
        sys.exit(str(error))
