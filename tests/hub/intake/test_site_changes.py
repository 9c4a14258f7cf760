"""The hub skips a scheduling decision only if a full one would have changed nothing."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge import manifest
from edge.documents import Deployment, SiteRecord
from edge.model import Held, Hours
from edge.tools.ctl.deploy.fitting import site_values
from hub.intake import bundles, decision
from hub.intake.decision import SchedulingDecision
from tests.support import builders
from tests.support.rollout_hub import DEVICES, Hub

MANIFEST = """
name = "web"
[rollout]
window = { opens = "0 @{hour} * * *", lasts = "1h" }
[workload.web]
image = "registry.example/app:1"
every = "*"
telemetry = true
env = { PHONE = "@{phone}" }
alerts.warm = { metric = "temp_c", above = "LIMIT" }
"""
VALUES = {"hour": "3", "phone": "1", "limit": "8", "unused": "1"}
STAGES = ("settled", "rolling", "behind")
HELD_STREAMS = ("deployment/web", "record/home")
DIGEST = "sha256:" + "0" * 64


def revision(number: int, limit: str = "@{limit}") -> Deployment:
    parsed = manifest.parse(MANIFEST.replace('"LIMIT"', f'"{limit}"' if "@" in limit else limit))
    template = replace(parsed.workloads[0].template, image=builders.workload().image)
    workload = site_values.with_site_keys(template, site_values.undefined_keys([template]))
    assert parsed.rollout
    return builders.deployment(
        version=number, fallback=number - 1, workloads=(workload,), rollout=parsed.rollout.template
    )


def running_hub(stage: str = "settled") -> Hub:
    """Return a hub whose devices run revision 1; unless it is settled, revision 2 is signed."""
    hub = Hub(revision(1))
    hub.take(builders.site_record(values=VALUES))
    hub.decide()
    held = tuple(Held(stream=e, version=1, digest=DIGEST) for e in HELD_STREAMS)
    for device in DEVICES:
        hub.report(device, builders.status(f"web/web@{device.name}", 1), held=held)
    if stage != "settled":
        second = revision(2, limit="8")
        hub.take(second if stage == "rolling" else replace(second, fallback=0, rollout=None))
    hub.decide()
    hub.decide()
    return hub


def submit(hub: Hub, **changes: object) -> bool:
    """Change the site's record, and return whether the hub makes a decision for that."""
    old = hub.state.ledger.newest(SiteRecord)["home"]
    new = replace(old, version=old.version + 1, **changes).succeeding(old)
    batch = bundles.verify_and_apply_documents(hub.state, [builders.signed(new)], hub.now)
    assert batch.accepted_documents
    return batch.affects_placement(hub.state.ledger.deployments)


def full_decision(hub: Hub) -> SchedulingDecision:
    """Return a decision, without the rollouts' copies of the site's values."""
    decided = decision.compute_scheduling_decision(hub.state, hub.now)
    states = {}
    for name, state in decided.rollout_states.items():
        units = tuple(replace(each, site_values={}) for each in state.scope.units)
        states[name] = replace(state, scope=replace(state.scope, units=units))
    return replace(decided, rollout_states=states)


@pytest.mark.slow
@given(
    stage=st.sampled_from(STAGES),
    edits=st.lists(
        st.tuples(st.sampled_from(sorted(VALUES)), st.sampled_from((None, "8", "9", "text"))),
        min_size=1,
        max_size=4,
    ),
)
def test_skipped_decision_equals_a_full_one(stage: str, edits: list[tuple[str, str | None]]):
    hub = running_hub(stage)
    values = dict(VALUES)
    for key, text in edits:
        before = full_decision(hub)
        values = {name: each for name, each in (values | {key: text}).items() if each}
        if submit(hub, values=values):
            hub.decide()
            hub.decide()
        else:
            assert full_decision(hub) == before


@pytest.mark.parametrize(
    "changes",
    [
        {"values": VALUES | {"unused": "2", "new": "1"}},
        {"values": VALUES | {"limit": "9"}},
        {"timezone": "UTC", "hours": Hours(opens="0 7 * * *", lasts=3600.0)},
    ],
)
def test_change_that_the_scheduler_does_not_read_needs_no_decision(changes: dict[str, object]):
    hub = running_hub()
    before = full_decision(hub)
    assert not submit(hub, **changes)
    assert full_decision(hub) == before


@pytest.mark.parametrize(
    ("stage", "key", "text"),
    [
        ("settled", "phone", "2"),
        ("settled", "limit", "text"),
        ("rolling", "limit", "9"),
    ],
)
def test_change_that_alters_the_decision_causes_one(stage: str, key: str, text: str):
    hub = running_hub(stage)
    before = full_decision(hub)
    assert submit(hub, values=VALUES | {key: text})
    assert full_decision(hub) != before


def test_new_update_window_causes_a_decision():
    assert submit(running_hub(), values=VALUES | {"hour": "4"})


def test_removing_and_restoring_a_site_cause_a_decision():
    hub = Hub()
    hub.take(builders.site_record())
    assert submit(hub, is_removed=True)
    assert submit(hub, is_removed=False)
