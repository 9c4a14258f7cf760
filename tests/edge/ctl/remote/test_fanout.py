"""Which devices a report asks when nobody names any."""

from edge.api.nodes import NodeRow
from edge.ctl.remote import fanout


def node(name: str, state: str, *, reporting: bool = True) -> NodeRow:
    """A device as the hub sees it."""
    fields = {"id": f"d-{name}", "site": "shop", "labels": {}}
    return NodeRow(name=name, state=state, reporting=reporting, **fields)


def test_the_unwell_that_can_be_heard_come_first():
    """The report is about them; who cannot answer takes no place."""
    rows = (
        node("n1", "ready"),
        node("n2", "offline", reporting=False),
        node("n3", "not ready"),
        node("n4", "revoked"),
    )
    assert fanout.devices_by_priority(rows) == ("n3", "n1", "n2")
