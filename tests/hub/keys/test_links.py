import msgspec

from edge.trust import Ledger
from hub.keys import links
from hub.keys.links import ShareLink
from tests.support import builders
from tests.support.builders import NOW, OPERATOR

LEDGER = Ledger(fleet=builders.FLEET, anchor="", trust=builders.trusted(1))
KITCHEN = ShareLink(
    name="kitchen",
    digest=links.hash_share_link_secret("secret"),
    shows="wall",
    key=OPERATOR.public,
    made_at=NOW,
    ends_at=NOW + 60,
)


def changed(**changes: object) -> ShareLink:
    return msgspec.structs.replace(KITCHEN, **changes)


def test_finds_a_link_by_its_secret_without_storing_it() -> None:
    stored = links.encode_share_links((KITCHEN,))
    assert "secret" not in stored
    result = links.decode_share_links(stored)
    assert links.find_share_link(result, "secret") == KITCHEN
    for wrong in ("", "Secret", KITCHEN.digest):
        assert links.find_share_link(result, wrong) is None


def test_link_ends_at_expiry_or_with_its_operator() -> None:
    assert links.valid_share_links((KITCHEN,), LEDGER, NOW) == (KITCHEN,)
    assert links.valid_share_links((KITCHEN,), LEDGER, NOW + 60) == ()
    stranger = changed(key=builders.STRANGER.public)
    assert links.valid_share_links((stranger,), LEDGER, NOW) == ()
    assert links.valid_share_links((KITCHEN,), Ledger(fleet="", anchor=""), NOW) == ()


def test_wall_link_shows_only_the_wall() -> None:
    for path in ("/wall", "/live/wall"):
        assert links.share_link_allows_path(KITCHEN, path)
    for path in ("/", "/live/", "/nodes/n1", "/wall/x"):
        assert not links.share_link_allows_path(KITCHEN, path)
        assert links.share_link_allows_path(changed(shows="all"), path)
    assert links.share_link_home_path(KITCHEN) == "/wall"
    assert links.share_link_home_path(changed(shows="all")) == "/"


def test_corrupt_stored_links_grant_no_access() -> None:
    for text in ("", "{", '[{"name": 1}]', "[" * 5000):
        assert links.decode_share_links(text) == ()


def test_row_names_the_operator() -> None:
    (row,) = links.share_link_rows((KITCHEN,), LEDGER)
    assert (row.name, row.shows, row.ends_at) == ("kitchen", "wall", NOW + 60)
    assert row.operator == LEDGER.trust.operators[0].name
