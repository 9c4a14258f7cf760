"""A device that joined with `--replaces` stays in the fleet when the hub reloads its state."""

import subprocess
import sys

import pytest

from tests.support import labs, manual_node
from tests.support.labs import wait


@pytest.mark.long
@pytest.mark.timeout(600)
def test_replacement_survives_a_restart_and_a_restore_of_the_hub(tmp_path_factory):
    folder = tmp_path_factory.mktemp("replaced")
    backup, join = folder / "hub.backup", folder / "join.toml"
    with labs.lab(folder, "--nodes", "3") as lab:

        def wait_for_replacement():
            def states():
                return {row["name"]: row["state"] for row in lab.rows_or_none("get", "nodes")}

            expected = {"n1": "ready", "n2": "ready", "n3": "revoked"}
            wait(lambda: states() == expected, "the replacement to report", within=180)

        lab.run("hub", f"edge-hub backup {backup}")
        manual_node.end_daemon(lab, "n2")
        join.write_text(lab.edgectl("token", "create", "--replaces", "n2", "--yes").stdout)
        with manual_node.manual_device(lab, "n2", "n2", join) as replacement:
            replacement.start()
            wait(replacement.is_ready, "the replacement to join")
            lab.edgectl("node", "revoke", "n3", "--yes")
            lab.lab("kill", "hub")
            lab.lab("boot", "hub")
            wait_for_replacement()
            text = 'name = "web"\n[workload.web]\nimage = "REGISTRY/web:1"\nevery = "*"\n'
            lab.edgectl("deploy", lab.manifest("web", text), "--yes", "--allow-unplaced")
            wait(lambda: lab.containers("n1", "web"), "n1 to have the newest documents")

            lab.lab("kill", "hub")
            state = lab.layout.hub.state
            state.rename(folder / "lost")
            restore = (sys.executable, "-m", "hub.cli", "restore", backup, "--state", state)
            subprocess.run(restore, check=True, cwd=labs.ROOT)
            lab.lab("boot", "hub")
            wait_for_replacement()
            lab.edgectl("deploy", lab.manifest("new", text.replace('"web"', '"new"')), "--yes")
            assert lab.containers("n2", "new")
