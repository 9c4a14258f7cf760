"""Detection of wall clock jumps."""

from hypothesis import given
from hypothesis import strategies as st

from node.device.wallclock import JUMP_THRESHOLD, ClockJumpDetector

TIMES = st.integers(0, 10**9).map(float)


def test_jump_is_reported_once_with_its_size():
    clock = ClockJumpDetector(offset=1000.0)
    assert clock.detect_jump(1010.0, 10.0) == 0.0
    assert clock.detect_jump(5020.0, 20.0) == 4000.0
    assert clock.detect_jump(5030.0, 30.0) == 0.0
    assert clock.detect_jump(1040.0, 40.0) == -4000.0


@given(TIMES, st.lists(st.floats(-JUMP_THRESHOLD, JUMP_THRESHOLD)), TIMES)
def test_drift_is_never_a_jump(ahead, drifts, start):
    clock, wall = ClockJumpDetector(offset=ahead), ahead + start
    for number, drift in enumerate(drifts):
        wall += 10.0 + drift / 2
        assert clock.detect_jump(wall, start + 10.0 * (number + 1)) == 0.0
