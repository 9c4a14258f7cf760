from hub.fleet.revisions import HISTORY_LIMIT, RevisionHistory, revision_kept_for_rollback
from tests.support import builders
from tests.support.builders import signed


def history_of(*documents: object) -> RevisionHistory:
    history = RevisionHistory()
    for each in documents:
        history.put(each, builders.digest(each), signed(each))
    return history


def test_keeps_each_revision_with_its_envelope() -> None:
    one, two = builders.deployment(), builders.deployment(version=2)
    history = history_of(one, two)
    assert [each.document for each in history.revisions("web")] == [one, two]
    revision = history.revision("web", 1)
    assert revision is not None
    assert (revision.envelope, revision.digest) == (signed(one), builders.digest(one))
    assert history.deployment("web", 1) == one
    assert history.revision("web", 3) is None


def test_drops_the_oldest_revisions_except_the_rollback_target() -> None:
    first = builders.deployment()
    many = [builders.deployment(version=n, fallback=1) for n in range(2, HISTORY_LIMIT + 3)]
    kept = [each.document.version for each in history_of(first, *many).revisions("web")]
    assert kept == [1, *range(3, HISTORY_LIMIT + 3)]


def test_temporary_revisions_never_displace_regular_ones() -> None:
    regular = range(1, 20 * HISTORY_LIMIT, 20)
    many = [builders.deployment(version=n, temporary=n not in regular) for n in range(1, 201)]
    kept = [each.document.version for each in history_of(*many).revisions("web")]
    assert kept == [*regular, 199, 200]


def test_tombstone_is_a_revision_but_not_a_deployment() -> None:
    history = history_of(builders.deployment(), builders.tombstone())
    assert len(list(history.revisions("web"))) == 2
    assert history.deployment("web", 2) is None
    assert revision_kept_for_rollback(builders.tombstone()) == 0
