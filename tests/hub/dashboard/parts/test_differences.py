from edge.model import MIB, Resources
from hub.dashboard.parts import differences
from tests.support import builders


def test_what_changed_is_told_as_it_is_written() -> None:
    """An operator reads it before saying anything to a rollout."""
    old = builders.workload(env={"LOGO": "summer"})
    new = builders.workload(
        image=builders.image(tag="2", digest="sha256:" + "b" * 64),
        env={"LOGO": "winter"},
        resources=Resources(memory=64 * MIB),
    )
    found = differences.diff_rows(
        builders.deployment(workloads=(old,)), builders.deployment(workloads=(new,))
    )
    assert [(each.field, each.before, each.after) for each in found] == [
        ("env.LOGO", "summer", "winter"),
        ("image", "web:1 (333333333333)", "web:2 (bbbbbbbbbbbb)"),
        ("resources.memory", "", "64MiB"),
    ]


def test_a_difference_is_seen_at_the_end_of_a_long_value() -> None:
    """A list of a hundred shops gets one more."""
    shops = ",".join(f"shop-{number}" for number in range(100))
    old, new = (
        builders.deployment(workloads=(builders.workload(env={"ALL": each}),))
        for each in (shops, f"{shops},shop-100")
    )
    (found,) = differences.diff_rows(old, new)
    assert (found.before, found.after) == (
        "…p-97,shop-98,shop-99",
        "…p-97,shop-98,shop-99,shop-100",
    )


def test_the_same_has_no_differences() -> None:
    """Another number alone is nothing new."""
    versions = (builders.deployment(), builders.deployment(version=2))
    assert differences.diff_rows(*versions) == ()


def test_a_new_workload_is_told_whole() -> None:
    """As far as somebody wrote it."""
    both = builders.deployment(workloads=(builders.workload(), builders.workload("b")))
    found = differences.diff_rows(builders.deployment(), both)
    assert {each.workload for each in found} == {"b"}
    assert {each.before for each in found} == {""}
