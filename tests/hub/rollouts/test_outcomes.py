"""A revision stays marked as rolled back after later deploys."""

from msgspec.structs import replace

from hub.rollouts import outcomes
from tests.support import builders, offline_hub, rollout_hub
from tests.support.operators import operator
from tests.support.rollout_hub import CHANGED, LIMITS, N1, Hub, page, version


def test_dashboard_tells_a_failed_revision_from_a_replaced_one():
    hub = rollout_hub.failed()
    for number in (3, 4):
        hub.take(version(number, fallback=1))
        hub.decide()
    badges = {each.revision.version: each.badge for each in page(hub).revisions}
    assert (badges[2], badges[3]) == ("warning", None)


async def test_mark_survives_a_restart(tmp_path):
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        await offline_hub.adopt_and_enrol(writer, N1)
        offline_hub.report(writer, N1)
        abort = builders.control(version=1, target=2, action="abort")
        for document in (version(1), version(2, fallback=1), abort, version(3, fallback=1)):
            assert (await offline_hub.post(writer, builders.signed(document))).status == 200
    async with offline_hub.open_writer(tmp_path) as writer:
        rows = (await (await operator(writer)).get("/v1/deployments/web/revisions")).json
    assert [row["version"] for row in rows if row.get("is_rolled_back")] == [2]


def test_sites_of_a_failure_are_stored_beyond_later_deploys():
    hub = Hub()
    hub.take(version(2, fallback=1, rollout=replace(LIMITS, on_failure="pause"), workloads=CHANGED))
    hub.decide()
    hub.fail(2, N1)
    hub.decide()
    hub.take(version(3, fallback=1))
    hub.decide()
    failures = hub.state.cache.history.site_failures
    assert failures == {("web", 2, "home")}
    (text,) = outcomes.encode_site_failures(failures).values()
    assert outcomes.decode_site_failures(text) == failures
