"""The privileges that edge-hub.service gives the hub."""

import re
import subprocess

from tests.support.labs import ROOT

BIND = "import socket; socket.create_server(('', 443))"


def test_hub_may_listen_on_port_443() -> None:
    unit = (ROOT / "hub/systemd/edge-hub.service").read_text()
    settings = dict(re.findall(r"^(\w+)=(.*)$", unit, re.MULTILINE))

    def capabilities(key: str) -> str:
        return "-all" + settings[key].lower().replace("cap_", ",+").replace(" ", "")

    ambient = capabilities("AmbientCapabilities")
    as_service = (
        *("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "--no-new-privs"),
        f"--bounding-set={capabilities('CapabilityBoundingSet')}",
        *(f"--inh-caps={ambient}", f"--ambient-caps={ambient}"),
        *(("unshare", "--user") if settings.get("PrivateUsers") == "yes" else ()),
    )
    command = ("unshare", "--net", *as_service, "/usr/bin/python3", "-c", BIND)
    subprocess.run(command, cwd="/", check=True)
