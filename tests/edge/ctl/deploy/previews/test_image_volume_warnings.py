"""The warnings about an image's `VOLUME` predict only losses that happen."""

import pytest

from edge.model import Volume
from edge.model.status import VolumeStatus
from tests.support import builders as a
from tests.support.deploy_plans import impact_input, plan_in_place, version, view

PATHS = {"web": ("/data",)}
ANONYMOUS = "web-1-data-3fa2c1d0-1"


@pytest.mark.parametrize(
    ("source", "replicas", "warnings"), [(ANONYMOUS, 1, 0), (ANONYMOUS, 2, 1), ("other", 1, 1)]
)
def test_mounting_the_anonymous_volume_by_name_keeps_its_data(source, replicas, warnings):
    stored = VolumeStatus(deployment="web", volume=ANONYMOUS, slot="web/web.1", from_image=True)
    after = version(2, a.workload("web", volumes=(Volume(source=source, target="/data"),)))
    devices = (view("n1", volumes=(stored,)), view("n2"))
    inputs = impact_input(version(1), after, *devices, old_image_volumes=PATHS)
    assert len(plan_in_place(inputs, replicas).warnings) == warnings
