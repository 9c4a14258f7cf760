"""A campaign's summary covers the results of its earlier runs."""

from tests.sim import campaign
from tests.sim.campaign import LAYOUT, SeedResult, Tally

RESULTS = (
    SeedResult(1, ("two copies: db", "downtime: db"), exemptions=frozenset({"MOVING"})),
    SeedResult(2, ("downtime: db",), exemptions=frozenset({"MOVING", "CLOCK_RESTARTED"})),
    SeedResult(3, ()),
)


def test_resumed_campaign_counts_failures_and_exemptions(tmp_path) -> None:
    path = tmp_path / "results.jsonl"
    for result in RESULTS:
        Tally(LAYOUT, path).save_result(result)
    Tally(campaign.COMBINED, path).save_result(SeedResult(3, ("leak: token",)))
    tally = Tally(LAYOUT, path)
    campaign.run(tally, first=1, seeds=3, seconds=0.0, jobs=1)
    _, *exemptions, _ = campaign.format_exemptions(tally)
    assert [each.split()[:2] for each in exemptions] == [["2", "MOVING"], ["1", "CLOCK_RESTARTED"]]
    _, severe, minor = campaign.format_failures(tally)
    assert severe.split() == ["1", "class", "A,", "two", "copies:", "1"]
    assert minor.split() == ["1", "other,", "downtime:", "2"]
