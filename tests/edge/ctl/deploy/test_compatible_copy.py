"""The copy for Tutti 0.2.0 in the revisions that `edgectl` 0.3.0 signed."""

from edge.ctl.deploy.revisions.equivalence import is_revision_unchanged
from edge.documents import compatible, schemas
from tests.support import builders as a
from tests.support.compatible import revision_with_copy


def test_the_copy_is_the_same_revision_in_an_old_schema():
    revision = revision_with_copy(3, fallback=2, set="shop")
    copy, _ = a.decode_unverified(compatible.embedded_copy(revision))
    assert schemas.required_schema(copy)[0] <= 10
    assert (copy.name, copy.version, copy.fallback, copy.set) == ("web", 3, 2, "shop")
    assert schemas.required_schema(revision) == (11, "internal")
    assert is_revision_unchanged(revision, compatible.without_copy(revision))


def test_a_temporary_revision_gives_way_to_a_regular_one():
    revision = a.deployment(temporary=True)
    assert is_revision_unchanged(a.deployment(), revision)
    assert not is_revision_unchanged(revision, a.deployment())
