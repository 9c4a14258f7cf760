"""Renders DNS records as dnsmasq arguments.

A server is authoritative only for the names it has records for, and for the
``DEPLOYMENT.internal`` domains that they are in. The rest of ``.internal`` belongs to
the private network.
"""

import re
from collections.abc import Iterable, Iterator, Mapping

from edge.services.policy import SERVICE_DOMAIN, ServiceRecord
from node.containers.network.veth import GATEWAY_ADDRESS
from node.network.dns.etc_files import HOST_ALIASES, is_ip_address
from node.network.nft_table import LOOPBACK
from node.network.peers import LanDnsRecords

ServiceNames = tuple[ServiceRecord, ...]
"""The DNS records of the services that one container may call, sorted."""
DnsmasqArgs = tuple[str, ...]
"""The arguments of one dnsmasq process. They also identify the process."""
CONTAINER_DNS_ARGS = ("--bind-interfaces", f"--listen-address={LOOPBACK}")
NO_FORWARDING_ARGS = ("--no-resolv", "--local=/#/")
LAN_DNS_ARGS = ("--bind-dynamic", "--local-service")
"""dnsmasq options for the LAN's DNS server, which answers only directly attached networks."""
DNS_NAME_PATTERN = re.compile(r"[\w-]{1,63}(\.[\w-]{1,63})*", re.ASCII)
"""dnsmasq does not start if one of its names is invalid."""


def container_dns_args(
    services: ServiceNames, extra_hosts: Mapping[str, str], *, is_internal: bool = False
) -> DnsmasqArgs:
    """Return dnsmasq arguments that serve Tutti's entries of a container's /etc/hosts.

    Service ports are served as SRV records, such as ``_5432._tcp.db.shop.internal``. For a
    container that ``is_internal``, no other name exists and no query is forwarded.
    """
    hosts = {each.name: each.address for each in services}
    hosts |= dict(extra_hosts) | dict.fromkeys(HOST_ALIASES, GATEWAY_ADDRESS)
    domains = {f".{each.service.deployment}.{SERVICE_DOMAIN}" for each in services}
    args = [*CONTAINER_DNS_ARGS, *(NO_FORWARDING_ARGS if is_internal else ())]
    for name, address in sorted(hosts.items()):
        if DNS_NAME_PATTERN.fullmatch(name) and is_ip_address(address) and "%" not in address:
            args.append(f"--host-record={name},{address}")
            if not (is_internal or name.endswith(tuple(domains))):
                # Claim the name, but nothing below it: a service may be called `app` or `dev`.
                args += [f"--local=/{name}/", f"--server=/*.{name}/#"]
    for record in services:
        if record.name.endswith(tuple(domains)):
            labels = (f"_{each.port}._{each.protocol}" for each in record.service.serves)
            args += _srv_records(record.name, labels)
    return (*args, *_claim_domains(domains))


def lan_dns_args(records: LanDnsRecords) -> DnsmasqArgs:
    """Return dnsmasq arguments that serve address and SRV records to the LAN."""
    args = [*LAN_DNS_ARGS]
    for name, (addresses, labels) in records.items():
        args += [f"--host-record={name},{each}" for each in addresses]
        args += _srv_records(name, labels)
    return (*args, *_claim_domains(name[name.index(".") :] for name in records))


def _srv_records(name: str, labels: Iterable[str]) -> Iterator[str]:
    for label in labels:
        port = label.partition(".")[0].removeprefix("_")
        yield f"--srv-host={label}.{name},{name},{port}"


def _claim_domains(domains: Iterable[str]) -> list[str]:
    return [f"--local=/{each.removeprefix('.')}/" for each in sorted(set(domains))]
