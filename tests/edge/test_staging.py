"""Programs written for release 0.1.0 import the rollout code from `edge.staging`."""

from typing import get_args

from edge import documents, envelope
from edge.staging import Rollout, Wave, shapes, waves
from tests.support import builders


def test_a_deployment_built_with_the_old_imports_can_be_signed_and_parsed():
    """Parsing gives equal values only if both paths name the same classes."""
    stages = (Wave(nodes=("n1",)), shapes.Wave(share=shapes.WHOLE))
    rollout = Rollout(strategy="canary", waves=stages)
    deployment = builders.deployment(rollout=rollout)
    signed = envelope.decode(documents.sign(deployment, builders.OPERATOR))
    assert documents.parse(signed.payload_type, signed.body) == deployment
    assert [waves.wave_of("web", rollout, node) for node in ("n1", "n2")] == [0, 1]


def test_strategy_is_still_the_type_of_a_strategy_name():
    """`edge.rollout` has an unrelated class of that name."""
    assert "canary" in get_args(shapes.Strategy)
