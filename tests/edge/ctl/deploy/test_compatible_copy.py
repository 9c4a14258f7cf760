"""The copy for Tutti 0.2.0 that `edgectl` embeds in a revision."""

import pytest

from edge.ctl.deploy.compatible_copy import add_copy
from edge.ctl.deploy.previews.plan import is_revision_unchanged
from edge.documents import compatible, schemas
from edge.model.folders import FolderEntry, Mount
from tests.support import builders as a
from tests.support.compatible import revision_with_copy


def test_the_copy_is_the_same_revision_in_an_old_schema():
    revision = revision_with_copy(3, fallback=2, set="shop")
    copy, _ = a.decode_unverified(compatible.embedded_copy(revision))
    assert schemas.required_schema(copy)[0] <= 10
    assert (copy.name, copy.version, copy.fallback, copy.set) == ("web", 3, 2, "shop")
    assert schemas.required_schema(revision) == (11, "internal")
    assert is_revision_unchanged(revision, compatible.without_copy(revision))


def test_a_temporary_revision_has_a_copy_and_gives_way_to_a_regular_one():
    revision, warning = add_copy(a.deployment(temporary=True), a.signed)
    assert compatible.embedded_copy(revision)
    assert not warning
    assert is_revision_unchanged(a.deployment(), revision)
    assert not is_revision_unchanged(revision, a.deployment())


def test_a_revision_that_old_devices_can_read_gets_no_copy():
    assert add_copy(a.deployment(), a.signed) == (a.deployment(), "")


@pytest.mark.parametrize(
    "fields",
    [
        {"network_from": "db"},
        {"mounts": {"/a": Mount(source="./a", file=FolderEntry(path="a", data=b"\0"))}},
        {"internal": True, "files": {f"/{each}": "x" * 30_000 for each in "ab"}},
    ],
    ids=["no substitute", "binary file", "too large"],
)
def test_a_revision_that_cannot_have_a_copy_is_signed_with_a_warning(fields):
    revision = a.deployment(workloads=(a.workload(**fields), a.workload("db", **fields)))
    result, warning = add_copy(revision, a.signed)
    assert result == revision
    assert warning
    assert a.decode_unverified(a.signed(result))[0] == revision
