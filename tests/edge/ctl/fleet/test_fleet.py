"""What edgectl asks of a fleet before it hands anything in."""

import pytest

from edge.api.hub import HubWord
from edge.ctl.fleet.fleet import check_hub_supports, open_fleet
from edge.ctl.home import contexts, trust_store
from edge.ctl.home.contexts import Context
from edge.documents.schemas import FEATURE_SCHEMAS, SchemaFeature
from edge.errors import ConfigError
from edge.model import Workload
from tests.support import builders as a


class FakeHub:
    """Says which schema number it reads."""

    def __init__(self, schema: int) -> None:
        self.schema = schema

    def word(self) -> HubWord:
        return HubWord(key="", ca="", url="", broker="", schema=self.schema)


def test_an_old_hub_is_told_before_a_number_is_used_up(monkeypatch):
    """It would refuse the whole document; what it knows still goes in."""
    monkeypatch.setitem(FEATURE_SCHEMAS, SchemaFeature(Workload, "stop_after"), 2)
    newer = a.deployment(workloads=(a.workload(stop_after=3.0),))
    with pytest.raises(ConfigError, match=r"`stop_after`: .* upgrade edge-hub first"):
        check_hub_supports((newer,), FakeHub(1))
    check_hub_supports((newer,), FakeHub(2))
    check_hub_supports((a.deployment(),), FakeHub(1))


@pytest.mark.parametrize(
    ("typed", "then"),
    [
        ("https://127.0.0.1:8443", "https://hub.example:8443"),
        ("https://my-tunnel:9000", "https://my-tunnel:9000"),
    ],
)
def test_every_operator_follows_a_hub_that_moved(monkeypatch, tmp_path, typed, then):
    """The old address may end, or be only one of several hubs."""
    monkeypatch.setenv("EDGE_HOME", str(tmp_path))
    known = Context(fleet=a.FLEET, anchor=a.empty_ledger().anchor, hub=typed)
    folder = contexts.create_context("shop", known)
    memory = trust_store.load(folder, known.fleet, known.anchor)
    memory.verify_and_record(a.signed(a.trusted()), a.NOW)
    memory.save()
    moved = a.trusted(2, hubs=(a.hub_site(url="https://hub.example:8443"),))
    with open_fleet("shop") as opened:
        opened.accept_trust((a.signed(moved),))
    assert contexts.get("shop")[1].hub == then
