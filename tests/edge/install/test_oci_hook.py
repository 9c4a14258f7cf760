"""The OCI hook file for Podman."""

import json
import re
from pathlib import Path

from edge.install import oci_hook


def test_hook_matches_only_the_address_annotation():
    config = json.loads(oci_hook.render_hook_json("/opt/tutti/lib"))
    (name,) = config["when"]["annotations"]
    assert re.search(name, oci_hook.CONTAINER_IP_ANNOTATION)
    assert not re.search(name, "tuttixaddress")
    assert config["hook"]["args"][1] == "/opt/tutti/lib/node/containers/network/cable.sh"


def test_hook_script_exists():
    (_, script) = json.loads(oci_hook.render_hook_json())["hook"]["args"]
    assert Path(script).read_text(encoding="ascii").startswith("#!/bin/sh\n")
