from edge.model import MIB, Resources
from hub.dashboard.parts import differences
from tests.support import builders


def test_lists_changed_fields_in_manifest_notation() -> None:
    old = builders.workload(env={"LOGO": "summer"})
    new = builders.workload(
        image=builders.image(tag="2", digest="sha256:" + "b" * 64),
        env={"LOGO": "winter"},
        resources=Resources(memory=64 * MIB),
    )
    result = differences.diff_rows(
        builders.deployment(workloads=(old,)), builders.deployment(workloads=(new,))
    )
    assert [(each.field, each.before, each.after) for each in result] == [
        ("env.LOGO", "summer", "winter"),
        ("image", "web:1 (333333333333)", "web:2 (bbbbbbbbbbbb)"),
        ("resources.memory", "", "64MiB"),
    ]


def test_shows_a_change_at_the_end_of_a_long_value() -> None:
    shops = ",".join(f"shop-{number}" for number in range(100))
    old, new = (
        builders.deployment(workloads=(builders.workload(env={"ALL": each}),))
        for each in (shops, f"{shops},shop-100")
    )
    (result,) = differences.diff_rows(old, new)
    assert (result.before, result.after) == (
        "…p-97,shop-98,shop-99",
        "…p-97,shop-98,shop-99,shop-100",
    )


def test_identical_revisions_have_no_differences() -> None:
    versions = (builders.deployment(), builders.deployment(version=2))
    assert differences.diff_rows(*versions) == ()


def test_new_workload_lists_its_fields_as_added() -> None:
    both = builders.deployment(workloads=(builders.workload(), builders.workload("b")))
    result = differences.diff_rows(builders.deployment(), both)
    assert {each.workload for each in result} == {"b"}
    assert {each.before for each in result} == {""}
