"""Progress messages name the source, and are rare."""

from node.images.registry_proxy.progress import (
    HEARTBEAT_INTERVAL,
    SOURCE_REPORT_DELAY,
    ProgressReporter,
    PullProgressTracker,
)


def test_slow_pull_names_its_source_once_and_then_only_shows_activity() -> None:
    times = iter((0.0, 0.1, SOURCE_REPORT_DELAY, SOURCE_REPORT_DELAY + 1, 3 * HEARTBEAT_INTERVAL))
    sent = []
    tracker = PullProgressTracker("a", ProgressReporter(1000, 0.0), sent.append, times.__next__)
    for _ in range(4):
        tracker.count(1, "n1")
    assert ["n1" in each.words for each in sent] == [True, False]
    assert all(each.has_new_data for each in sent)
