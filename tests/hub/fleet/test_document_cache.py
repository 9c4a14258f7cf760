from edge import envelope
from hub.fleet.document_cache import (
    CachedDocument,
    DocumentCache,
    documents_within_size_limit,
    split_by_size,
)
from tests.support import builders
from tests.support.builders import Device, signed
from tests.support.fleets import cache_of


def cached(stream: str, size: int) -> CachedDocument:
    """Return a cached document whose envelope has this size."""
    body = b'"' + b"x" * (size - 2) + b'"'
    return CachedDocument(stream=stream, counter=(1,), digest=stream, envelope=body)


def test_newest_document_replaces_the_previous_one_in_its_stream() -> None:
    cache = cache_of(signed(builders.deployment()), signed(builders.tombstone()))
    assert cache.get("deployment/web").counter == (2,)


def test_keeps_all_trust_documents() -> None:
    """A device that was offline follows the chain."""
    cache = cache_of(*(signed(builders.trusted(n)) for n in (1, 2, 3)))
    assert [each.counter for each in cache.trust_documents_after(1)] == [(2,), (3,)]
    assert [each.counter for each in cache.newest_trust_documents(2)] == [(2,), (3,)]


def test_indexes_secrets_by_recipient() -> None:
    n1, n2 = Device("n1"), Device("n2")
    secrets = (builders.secret("web/a", n1), builders.secret("web/b", n2))
    cache = cache_of(*(signed(each) for each in secrets))
    assert cache.sealed[n1.id] == {f"secret/web/a/{n1.id}"}


def test_page_returns_one_bundle_and_a_cursor() -> None:
    cache = DocumentCache(newest={f"s/{n}": cached(f"s/{n}", 400_000) for n in range(5)})
    first, after = cache.page("s/", "")
    second, _ = cache.page("s/", after)
    assert [each.stream for each in first] == ["s/0", "s/1"]
    assert after == "s/1"
    assert second[0].stream == "s/2"
    assert cache.page("s/", "s/3") == ((cache.newest["s/4"],), "")
    assert cache.page("nothing/", "") == ((), "")


def test_fit_in_bundle_respects_the_size_limit() -> None:
    many = [cached(f"s/{n}", 100_000) for n in range(30)]
    result = documents_within_size_limit(iter(many), reserved=50_000, count=1)
    assert 0 < len(result) < len(many)
    assert len(envelope.unbundle(envelope.bundle(k.envelope for k in result))) > 0


def test_fit_in_bundle_respects_the_count_limit() -> None:
    many = [cached(f"s/{n}", 10) for n in range(600)]
    assert len(documents_within_size_limit(iter(many), count=1)) == envelope.BUNDLE_COUNT_MAX - 1


def test_returns_the_rollback_revision_if_it_is_cached() -> None:
    previous = signed(builders.deployment())
    newest = signed(builders.deployment(version=2, fallback=1))
    cache = cache_of(previous, newest)
    (result,) = cache.required_revisions(cache.newest["deployment/web"])
    assert (result.stream, result.counter) == ("deployment/web", (1,))
    assert result.envelope == previous
    alone = cache_of(newest)
    assert not list(alone.required_revisions(alone.newest["deployment/web"]))
    without = cache_of(previous)
    assert not list(without.required_revisions(without.newest["deployment/web"]))


def test_keeps_the_last_handover_to_a_scope_for_devices_that_missed_it() -> None:
    def required(*scopes: str) -> list[int]:
        revisions = (
            builders.deployment(version=number + 1, fallback=number, scope=scope)
            for number, scope in enumerate(scopes)
        )
        cache = cache_of(*map(signed, revisions))
        return [e.counter[0] for e in cache.required_revisions(cache.newest["deployment/web"])]

    assert required("", "north") == [1]
    assert required("", "north", *["south"] * 20) == [3, 21]
    assert required("", "north", "", "", "") == [4]


def test_split_into_bundles_keeps_order_and_size() -> None:
    """An oversized document gets a bundle of its own."""
    sizes = (40, 40, 40, 500, 40)
    many = [cached(f"s/{n}", size) for n, size in enumerate(sizes)]
    result = [[each.stream for each in part] for part in split_by_size(many, 100)]
    assert result == [["s/0", "s/1"], ["s/2"], ["s/3"], ["s/4"]]
