"""Builds the network fields of a container's Podman spec."""

import re
from typing import Any

from msgspec import Struct

from edge.model import Port, Workload
from edge.names import replica_of
from edge.placement.ports import container_ports
from node.containers.network import veth
from node.containers.network.veth import ADDRESS_LABEL, NAME_LABEL, PORTS_LABEL, ContainerEndpoint
from node.containers.replica import Container, Replica

HOST_NAME_MAX = 63  # RFC 1035: a DNS label
UNPRIVILEGED_PORT_SYSCTL = "net.ipv4.ip_unprivileged_port_start"
HOSTS_FILE, RESOLVER_FILE = ETC_FILES = ("hosts", "resolv.conf")
"""The files in /etc that Podman would write for a container on its own networks."""


class VethAttachment(Struct, frozen=True, kw_only=True):
    """A container's veth address, and the host folder with its hosts and resolv.conf files."""

    endpoint: ContainerEndpoint
    folder: str


def host_name(replica: Replica) -> str:
    """Return a container's hostname: the manifest's, or one such as ``web-2``."""
    name = re.sub(r"[.@~]", "-", replica_of(replica.slot))
    return replica.workload.hostname or name[:HOST_NAME_MAX].rstrip("-")


def build_network_fields(
    replica: Replica, attachment: VethAttachment | None, folder: str = ""
) -> dict[str, Any]:
    """Return the spec's network fields; with ``attachment`` they use a veth pair.

    ``folder`` holds the hosts and resolv.conf files of all containers.
    """
    workload = replica.workload
    if replica.network_owner:
        return _joined_network(replica.network_owner, workload, folder)
    network: dict[str, Any] = {"netns": {"nsmode": workload.network}}
    if workload.network == "host":
        # Without a hostname of its own, it uses the device's.
        if workload.hostname:
            network |= {"hostname": workload.hostname, "utsns": {"nsmode": "private"}}
        return network | (_managed_files(attachment, workload) if attachment else {})
    network["hostname"] = host_name(replica)
    # Without capabilities a process cannot bind port 80. Allowing that is safe in a
    # private network namespace.
    network["sysctl"] = {UNPRIVILEGED_PORT_SYSCTL: "0"}
    if workload.network != "bridge":
        return network
    if attachment is None:
        network["portmappings"] = [_port_mapping(port) for port in container_ports(workload)]
        if workload.hosts:
            hosts = sorted(workload.hosts.items())
            network["hostadd"] = [f"{name}:{address}" for name, address in hosts]
        return network
    fields = _managed_files(attachment, workload)
    address = attachment.endpoint.address
    ports = veth.encode_ports_label(container_ports(workload))
    fields["labels"] |= {ADDRESS_LABEL: address, PORTS_LABEL: ports}
    if mapped := attachment.endpoint.service_ports:
        fields["labels"][veth.SERVICE_PORTS_LABEL] = veth.encode_ports_label(mapped)
    fields["netns"] = {"nsmode": "none"}  # the OCI hook adds the interface
    fields["annotations"] = {ADDRESS_LABEL: address}
    return network | fields


def _joined_network(owner: Container, workload: Workload, folder: str) -> dict[str, Any]:
    """Return the spec fields that share a container's network namespace, host name and resolver.

    Podman's own ``container`` mode would forbid replacing the owner while this container exists.
    """
    network = {"netns": {"nsmode": "path", "value": f"/proc/{owner.pid}/ns/net"}}
    if not owner.host_name:  # Podman writes the files
        return network
    return network | {"hostname": owner.host_name} | _etc_files(f"{folder}/{owner.name}", workload)


def _managed_files(attachment: VethAttachment, workload: Workload) -> dict[str, Any]:
    labels = {NAME_LABEL: attachment.endpoint.host_name}
    return {"labels": labels} | _etc_files(attachment.folder, workload)


def _etc_files(folder: str, workload: Workload) -> dict[str, Any]:
    """Return the spec fields that mount the daemon-managed hosts and resolv.conf files."""
    mounted = {each.target for each in workload.volumes}  # Podman rejects a second mount
    files = [name for name in ETC_FILES if f"/etc/{name}" not in mounted]
    return {
        "use_image_hosts": True,
        "use_image_resolve_conf": True,
        "mounts": [_etc_file_mount(folder, name) for name in files],
    }


def _etc_file_mount(folder: str, name: str) -> dict[str, Any]:
    """Return the mount of a file in /etc, which is updated while the container runs."""
    source = f"{folder}/{name}"
    options = ["rbind", "rw", "nosuid", "nodev", "noexec", "z"]
    return {"Type": "bind", "Source": source, "Destination": f"/etc/{name}", "Options": options}


def _port_mapping(port: Port) -> dict[str, Any]:
    host = {"host_ip": port.address, "host_port": port.host}
    return {**host, "container_port": port.container, "protocol": port.protocol}
