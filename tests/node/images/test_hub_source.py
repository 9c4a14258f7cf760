"""The routes to the hub's blob store."""

from pathlib import Path
from types import SimpleNamespace

from node.images import hub_source
from tests.support import agents, builders
from tests.support.agents import agent

folder = agents.folder
__all__ = ["folder"]


def test_neighbours_proxy_is_tried_first_with_the_hubs_name(folder: Path) -> None:
    ledger = SimpleNamespace(trust=builders.trusted(ca="a CA"), floor=0.0)
    device = SimpleNamespace(ledger=ledger, identity=agent(folder).device.identity, proxy=None)
    (direct,) = hub_source.hub_sources(device, "")
    (proxied,) = hub_source.hub_sources(device, "https://10.0.0.5:8445")
    assert proxied.endpoints == (
        ("https://10.0.0.5:8445", direct.endpoints[0][1]),
        *direct.endpoints,
    )
