import msgspec

from edge import documents, site_features
from edge.documents import Plan, schemas
from tests.support import builders

PLAN = builders.plan(builders.Device("n1"), builders.Device("n2"))
UPGRADED = (site_features.TRANSITIONS_FEATURE,)


def test_one_older_device_switches_transitions_off():
    assert site_features.has_transitions(site_features.mark_plan(PLAN, [UPGRADED, UPGRADED]))
    assert not site_features.has_transitions(site_features.mark_plan(PLAN, [UPGRADED, ()]))
    assert not site_features.has_transitions(None)


def test_every_release_can_read_a_marked_plan():
    marked = site_features.mark_plan(PLAN, [UPGRADED])
    assert schemas.required_schema(marked)[0] == schemas.FIRST_SCHEMA
    assert msgspec.json.decode(documents.encode(marked), type=Plan) == marked
