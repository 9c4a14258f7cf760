"""What tells Podman whom to call."""

import json
import re
from pathlib import Path

from edge.install import oci_hook


def test_podman_calls_the_hook_for_our_annotation():
    """And for no other container."""
    told = json.loads(oci_hook.render("/opt/tutti/lib"))
    (name,) = told["when"]["annotations"]
    assert re.search(name, oci_hook.ADDRESS_ANNOTATION)
    assert not re.search(name, "tuttixaddress")
    assert told["hook"]["args"][1] == "/opt/tutti/lib/node/containers/network/cable.sh"


def test_the_program_is_where_it_says():
    """In whatever folder our packages are."""
    (_, script) = json.loads(oci_hook.render())["hook"]["args"]
    assert Path(script).read_text(encoding="ascii").startswith("#!/bin/sh\n")
