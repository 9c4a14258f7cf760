"""Canonicalisation of values that have two encodings."""

import math

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import model
from edge.documents import Deployment, canonical
from tests.support import builders as a


def encoded(part) -> bytes:
    """Return the canonical JSON of a part."""
    return msgspec.json.encode(canonical.canonicalise(part))


@pytest.mark.parametrize(
    "explicit",
    [b'{"cpus":0.0}', b'{"cpus":-0.0}', b'{"pids":256}', b'{"memory":0,"cpus":0.0,"pids":256}'],
)
def test_omits_explicit_defaults(explicit):
    assert encoded(msgspec.json.decode(explicit, type=model.Resources)) == b"{}"


def test_omits_a_nested_default_struct():
    whole = a.workload(resources=model.Resources(), stop_after=10.0)
    assert encoded(whole) == encoded(a.workload())


def test_canonicalises_nested_values():
    report = a.report(a.Device("n1"), replicas=(a.status("web/web.1", since=-0.0),))
    since = canonical.canonicalise(report).replicas[0].since
    assert math.copysign(1, since) == 1


def test_replaces_negative_zero():
    issued = canonical.canonicalise(a.deployment(issued_at=-0.0)).issued_at
    assert math.copysign(1, issued) == 1


def test_returns_a_canonical_value_without_copying():
    """Reports are large."""
    plain = canonical.canonicalise(a.deployment())
    assert canonical.canonicalise(plain) is plain


@given(st.floats(allow_nan=False))
def test_numbers_keep_their_value(number):
    assert canonical.canonicalise(number) == number


@given(st.floats(0, 4096), st.integers(1, 2**22), st.integers(0, 2**53 - 1))
def test_structs_stay_equal(cpus, pids, memory):
    limits = model.Resources(cpus=cpus, pids=pids, memory=memory)
    deployment = a.deployment(workloads=(a.workload(resources=limits),))
    assert canonical.canonicalise(deployment) == deployment
    assert isinstance(canonical.canonicalise(deployment), Deployment)
