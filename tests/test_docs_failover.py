"""The claims, numbers and limits in the pages about failover are backed by tests."""

import importlib
import re
from pathlib import Path

import msgspec
import pytest

from edge.model import Workload
from node.lease.holder import LeaseHolder
from node.lease.protocol import LeaseDenied, LeaseGranted, LeaseRequest, Voter
from tests.claims import check
from tests.support import manual

ROOT = Path(__file__).parent.parent
PAGE = (ROOT / "docs/concepts/failover.md").read_text()
CONSTANT_ROW = re.compile(r"\| (?P<value>\d+\.\d) \| `(?P<module>[\w.]+)\.(?P<name>[A-Z_]+)` \|")
SLOT = "till/till.1"


@pytest.mark.parametrize("name", ["failover", "sick-devices"])
def test_each_claim_names_an_existing_section_and_test(name):
    assert check.problems(f"concepts/{name}.md") == []


@pytest.mark.parametrize(("value", "module", "name"), CONSTANT_ROW.findall(PAGE))
def test_each_documented_number_matches_its_constant(value, module, name):
    assert float(value) == getattr(importlib.import_module(module), name)


def test_the_pattern_finds_every_documented_constant():
    """Otherwise the test above would pass vacuously."""
    table = manual.sections(PAGE)["timing-constants"]
    assert len(CONSTANT_ROW.findall(table)) == table.count("` |\n") > 0


def test_the_documented_lease_matches_the_default():
    fields = {each.name: each.default for each in msgspec.structs.fields(Workload)}
    introduction = manual.section("concepts/failover.md#strict-mode")
    assert f'`lease = "{fields["lease"]:g}s"`' in introduction


def test_a_paused_machine_still_considers_its_lease_valid():
    """A documented limit: a machine cannot detect time that its clock did not count.

    The voters' clocks keep running, so they grant the lease to another device.
    """
    voters = frozenset({"d-1", "d-2", "d-3"})
    all_voters = [Voter(me=each) for each in sorted(voters)]
    for each in all_voters:
        each.set_voters(1, voters, 0.0)
    paused, other = (
        LeaseHolder(me=name, slot=SLOT, term=term, lease=8.0)
        for name, term in (("d-1", 1), ("d-2", 2))
    )
    _request_lease(paused, all_voters, voters, 0.0)
    paused_at = 1.0
    _request_lease(other, all_voters, voters, 20.0)
    assert other.valid_lease(20.0) is not None
    assert paused.valid_lease(paused_at) is not None
    assert paused.valid_lease(20.0) is None


def _request_lease(holder, all_voters, voters, now):
    """Request the lease from all voters at once, without a network."""
    request = holder.next_request(1, now)
    assert isinstance(request, LeaseRequest)
    for voter in all_voters:
        answer = voter.receive(request, holder.me, now)
        assert isinstance(answer, LeaseGranted | LeaseDenied)
        holder.receive(answer, voter.me, voters, now)
