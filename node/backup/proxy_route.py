"""Decides whether restic uses the device's HTTP proxy, and which servers it may reach there."""

import re
from urllib.parse import urlsplit

from msgspec import Struct

from edge.model import Workload
from edge.model.workloads import BACKUP_REPOSITORY_VARIABLE
from edge.web.proxy_setting import ProxySetting

PROXY_VARIABLES = ("HTTPS_PROXY", "HTTP_PROXY")
DEFAULT_PORTS = {"http": 80, "https": 443}
FLEET_ADDRESS_PREFIXES = ("240.", "241.")
"""The addresses of containers and services, which no proxy could reach."""
AMAZON_S3_PATTERN = re.compile(r"([a-z0-9.-]+\.)?s3([.-][a-z0-9.-]+)?\.amazonaws\.com(\.cn)?")


class RepositoryServer(Struct, frozen=True, kw_only=True):
    """The server in the address of a REST or S3 repository."""

    host: str
    port: int
    is_s3: bool

    def matches(self, host: str, port: int) -> bool:
        """Return whether a host and port that restic connects to belong to this server.

        An S3 client may put the bucket before the host name, and at Amazon also adds the region.
        """
        is_bucket = host.endswith(f".{self.host}")
        is_amazon = all(AMAZON_S3_PATTERN.fullmatch(each) for each in (host, self.host))
        return port == self.port and (
            host == self.host or (self.is_s3 and (is_bucket or is_amazon))
        )


def find_proxied_server(
    helper: Workload, proxy: ProxySetting, hosts_file: str
) -> RepositoryServer | None:
    """Return the repository's server, or None if restic must not use the device's proxy.

    ``hosts_file`` is the text of the helper's /etc/hosts, which names the services it may call.
    """
    variables = {name.upper().removeprefix("$") for name in (*helper.env, *helper.secrets.values())}
    server = _parse_server(helper.env.get(BACKUP_REPOSITORY_VARIABLE, ""))
    if server is None or variables.intersection(PROXY_VARIABLES):
        return None
    services = (e for e in hosts_file.lower().splitlines() if e.startswith(FLEET_ADDRESS_PREFIXES))
    if any(server.host in each.split() for each in services):
        return None
    return server if proxy.is_used_for(server.host, server.port) else None


def _parse_server(repository: str) -> RepositoryServer | None:
    backend, _, location = repository.partition(":")
    if backend not in {"rest", "s3"}:
        return None
    if not location.startswith(("http://", "https://")):
        location = f"https://{location.removeprefix('//')}"
    try:
        parts = urlsplit(location)
        port = parts.port or DEFAULT_PORTS[parts.scheme]
    except ValueError:  # restic reports it
        return None
    return RepositoryServer(host=parts.hostname or "", port=port, is_s3=backend == "s3")
