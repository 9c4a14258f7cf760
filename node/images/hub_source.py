"""Describes how the registry proxy reaches the hub's blob store."""

from urllib.parse import urlsplit

from edge.trust import shared_port
from node.device.device import Device
from node.images.source_config import HubSourceConfig


def hub_sources(device: Device, first_url: str) -> tuple[HubSourceConfig, ...]:
    """Return the hub as a source of packs, or nothing if the device knows no hub yet.

    ``first_url`` is a neighbour's hub proxy or the ``hub`` setting, or "".
    """
    trust = device.ledger.trust
    if trust is None or not trust.ca or not trust.hubs:
        return ()
    urls = shared_port.api_urls(trust.hubs, has_proxy=device.proxy is not None)
    names = {url: urlsplit(url).hostname or "" for url in urls}
    endpoints = list(names.items())
    if first_url:  # it may lead to any of the hubs
        endpoints = [*((first_url, name) for name in names.values()), *endpoints]
    source = HubSourceConfig(
        endpoints=tuple(dict.fromkeys(endpoints)),
        ca=trust.ca,
        time_floor=device.ledger.floor,
        device=device.identity.device,
        signing_seed=device.identity.sign.seed,
        proxy=device.proxy.except_neighbour(first_url, names) if device.proxy else None,
    )
    return (source,)
