"""``[rollout] fail_on`` must name rules that can fire within the bake time."""

import pytest

from edge import manifest
from edge.errors import ManifestError

TEXT = """name = "inspect"
[workload.infer]
image = "registry.example/infer:1"
telemetry = true
alerts.rejects = {{ metric = "rejects", {rule} }}
[rollout]
healthy_for = "1m"
fail_on = {names}
"""


def parse(names: str, rule: str) -> manifest.Manifest:
    return manifest.parse(TEXT.format(names=names, rule=rule))


def test_rule_may_take_the_whole_bake_time() -> None:
    parsed = parse('["infer/rejects"]', 'above = 40, for = "1m"')
    assert parsed.rollout.template.fail_on == ("infer/rejects",)


@pytest.mark.parametrize(
    ("names", "rule"),
    [
        ('["infer/rejects"]', 'above = 40, for = "61s"'),
        ('["infer/rejects"]', 'missing_for = "1h"'),
        ('["rejects"]', "above = 40"),
        ('["infer/rejects", "infer/rejects"]', "above = 40"),
        ('"infer/rejects"', "above = 40"),
        ("[1]", "above = 40"),
    ],
)
def test_unusable_rule_is_refused_with_its_line(names, rule) -> None:
    with pytest.raises(ManifestError) as caught:
        parse(names, rule)
    assert caught.value.line == 8
