"""Which network a container gets, as Podman's SpecGenerator wants to hear it."""

import re
from collections.abc import Iterable
from typing import Any

from msgspec import Struct

from edge.model import Port
from edge.names import replica_of
from edge.placement.ports import of_containers
from node.containers.network import cable
from node.containers.network.cable import ADDRESS_LABEL, NAME_LABEL, PORTS_LABEL, Plug
from node.containers.replica import Replica

HOST_NAME_MAX = 63  # RFC 1035: a DNS label
UNPRIVILEGED_PORTS = "net.ipv4.ip_unprivileged_port_start"
HOSTS, RESOLVER = FILES = ("hosts", "resolv.conf")
"""What Podman writes for a container on a network of its own."""


class Joint(Struct, frozen=True, kw_only=True):
    """A container's cable, and the folder on this device that has its `FILES`."""

    plug: Plug
    folder: str


def host_name(replica: Replica) -> str:
    """Return what a container calls itself: ``web-2``, or what it was asked to."""
    name = re.sub(r"[.@~]", "-", replica_of(replica.slot))
    return replica.workload.hostname or name[:HOST_NAME_MAX].rstrip("-")


def render(replica: Replica, joint: Joint | None) -> dict[str, Any]:
    """Return what Podman is told of a container's network; by cable if ``joint``."""
    workload = replica.workload
    network: dict[str, Any] = {"netns": {"nsmode": workload.network}}
    if workload.network == "host":
        # Its own name, or the device's.
        if workload.hostname:
            network |= {"hostname": workload.hostname, "utsns": {"nsmode": "private"}}
        return network | (_named(joint, (HOSTS,)) if joint else {})
    network["hostname"] = host_name(replica)
    # Without capabilities nobody binds port 80; in a network namespace of its own
    # there is nobody to protect from it.
    network["sysctl"] = {UNPRIVILEGED_PORTS: "0"}
    if workload.network != "bridge":
        return network
    if joint is None:
        network["portmappings"] = [_port(port) for port in of_containers(workload)]
        if workload.hosts:
            known = sorted(workload.hosts.items())
            network["hostadd"] = [f"{name}:{address}" for name, address in known]
        return network
    named, address = _named(joint, FILES), joint.plug.address
    named["labels"] |= {
        ADDRESS_LABEL: address,
        PORTS_LABEL: cable.spelled(of_containers(workload)),
    }
    return (
        network
        | named
        | {
            "netns": {"nsmode": "none"},  # the hook gives it one
            "annotations": {ADDRESS_LABEL: address},
            "use_image_resolve_conf": True,
        }
    )


def _named(joint: Joint, files: Iterable[str]) -> dict[str, Any]:
    """Return what has a container read files of ours."""
    return {
        "labels": {NAME_LABEL: joint.plug.host_name},
        "use_image_hosts": True,
        "mounts": [_file(joint, name) for name in files],
    }


def _file(joint: Joint, name: str) -> dict[str, Any]:
    """Return a file of ours in /etc, which is written anew while the container runs."""
    return {
        "Type": "bind",
        "Source": f"{joint.folder}/{name}",
        "Destination": f"/etc/{name}",
        "Options": ["rbind", "rw", "nosuid", "nodev", "noexec", "z"],
    }


def _port(port: Port) -> dict[str, Any]:
    return {
        "host_ip": port.address,
        "host_port": port.host,
        "container_port": port.container,
        "protocol": port.protocol,
    }
