import msgspec

from edge.trust import Ledger
from hub.keys import links
from hub.keys.links import GuestLink
from tests.support import builders
from tests.support.builders import NOW, OPERATOR

LEDGER = Ledger(fleet=builders.FLEET, anchor="", trust=builders.trusted(1))
KITCHEN = GuestLink(
    name="kitchen",
    digest=links.digest("secret"),
    shows="wall",
    key=OPERATOR.public,
    made_at=NOW,
    ends_at=NOW + 60,
)


def changed(**changes: object) -> GuestLink:
    """The same link but for these."""
    return msgspec.structs.replace(KITCHEN, **changes)


def test_a_link_is_known_by_its_secret() -> None:
    """Which the hub does not keep."""
    kept = links.encode((KITCHEN,))
    assert "secret" not in kept
    found = links.parse(kept)
    assert links.find(found, "secret") == KITCHEN
    for wrong in ("", "Secret", KITCHEN.digest):
        assert links.find(found, wrong) is None


def test_a_link_ends() -> None:
    """On its day, and with its operator."""
    assert links.valid_links((KITCHEN,), LEDGER, NOW) == (KITCHEN,)
    assert links.valid_links((KITCHEN,), LEDGER, NOW + 60) == ()
    stranger = changed(key=builders.STRANGER.public)
    assert links.valid_links((stranger,), LEDGER, NOW) == ()
    assert links.valid_links((KITCHEN,), Ledger(fleet="", anchor=""), NOW) == ()


def test_a_wall_sees_the_wall() -> None:
    """Whoever has a keyboard in front of it, too."""
    for path in ("/wall", "/live/wall"):
        assert links.may_see(KITCHEN, path)
    for path in ("/", "/live/", "/nodes/n1", "/wall/x"):
        assert not links.may_see(KITCHEN, path)
        assert links.may_see(changed(shows="all"), path)
    assert links.home_path(KITCHEN) == "/wall"
    assert links.home_path(changed(shows="all")) == "/"


def test_damaged_links_let_nobody_in() -> None:
    """A disk, or a release that wrote something else."""
    for text in ("", "{", '[{"name": 1}]', "[" * 5000):
        assert links.parse(text) == ()


def test_operators_see_whose_a_link_is() -> None:
    """And nothing that would open it."""
    (row,) = links.rows((KITCHEN,), LEDGER)
    assert (row.name, row.shows, row.ends_at) == ("kitchen", "wall", NOW + 60)
    assert row.operator == LEDGER.trust.operators[0].name
