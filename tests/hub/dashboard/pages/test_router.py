import re
from collections import Counter
from html.parser import HTMLParser

import pytest

from edge.model import Run
from edge.model.jobs import JobStatus
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardSnapshot, SnapshotExtras
from hub.dashboard.pages import RenderedPage, render_page
from tests.support import builders, corner_shops, staged
from tests.support.corner_shops import NOW

PAGES = [
    "/",
    "/deployments/tills",
    "/enrol",
    "/events",
    "/nodes/nobody",
    "/nodes/store-1-till-1",
    "/nodes/store-7-till-2",
    "/sites/store-7",
    "/wall",
]
EMPTY = {"meta", "link", "input", "br", "path", "line", "circle", "rect"}


class Reader(HTMLParser):
    """Reads a page as a browser does, and notes what a strict one would refuse."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.open: list[str] = []
        self.ids: Counter[str] = Counter()
        self.links: set[str] = set()
        self.refused: list[str] = []
        self.feed(page)

    def handle_starttag(self, tag, attrs) -> None:
        said = dict(attrs)
        if tag not in EMPTY:
            self.open.append(tag)
        self.ids.update([said["id"]] if "id" in said else [])
        self.links.update([said["href"]] if tag == "a" else [])
        inline = tag == "script" and "src" not in said
        if inline or any(name == "style" or name.startswith("on") for name in said):
            self.refused.append(tag)

    def handle_endtag(self, tag) -> None:
        if tag not in EMPTY:
            assert self.open.pop() == tag


@pytest.fixture(scope="module")
def seen() -> DashboardSnapshot:
    """The afternoon of the design."""
    shops = corner_shops.troubled()
    return snapshot.take_snapshot(
        shops.state, SnapshotExtras(url="https://hub.example:1"), shops.now
    )


def shown(seen: DashboardSnapshot, path: str, query: str = "") -> RenderedPage:
    """A page that is there."""
    found = render_page(path, query, seen, NOW)
    assert found is not None
    return found


@pytest.mark.parametrize("path", PAGES)
def test_a_page_is_whole_and_keeps_the_policy(seen, path: str) -> None:
    """No style attribute, no inline script, no name twice, every element closed."""
    page = shown(seen, path)
    read = Reader(page.page)
    assert (read.open, read.refused) == ([], [])
    assert set(read.ids.values()) == {1}
    assert page.parts.keys() <= read.ids.keys()


@pytest.mark.parametrize(("sites", "more"), [(6, "and store-6-gate"), (40, "and 35 ")])
def test_a_wall_has_room_for_five_needs_and_names_the_rest(sites, more) -> None:
    """On the worst day, too."""
    shops = corner_shops.Shops()
    for number in range(1, sites + 1):
        shops.site(f"store-{number}", ["gate"])
        shops.expire()
    for number in range(1, sites + 1):
        shops.silence(f"store-{number}-gate", NOW - number, "dead")
    assert more in shown(snapshot.take_snapshot(shops.state, SnapshotExtras(), NOW), "/wall").page


def test_every_link_leads_somewhere(seen) -> None:
    """From the first page, and from a device's."""
    links = Reader(shown(seen, "/").page).links
    links |= Reader(shown(seen, "/nodes/store-7-till-2").page).links
    inside = {re.sub(r"[?#].*", "", each) for each in links} - {""}
    dead = [
        each for each in inside if getattr(render_page(each, "", seen, NOW), "status", 0) != 200
    ]
    assert dead == []


def test_a_name_that_nobody_has_is_answered_with_the_one_that_was_meant(seen) -> None:
    """People mistype, and devices go."""
    page = shown(seen, "/nodes/store-7-till2")
    assert page.status == 404
    assert 'Did you mean <a href="/nodes/store-7-till-2">' in page.page


@pytest.mark.parametrize("path", ["", "/nothing", "/nodes/", "/..", "/nodes/a/b"])
def test_no_page_is_at_another_address(seen, path: str) -> None:
    """Whoever serves them says so, or it is a name that nobody has."""
    found = render_page(path, "", seen, NOW)
    assert found is None or found.status == 404


def test_live_parts_are_asked_for_with_the_same_filters(seen) -> None:
    """Else a search would fill up again by itself."""
    assert 'data-live="/live/?q=till"' in shown(seen, "/", "q=till&odd=1").page


@pytest.mark.parametrize("path", ["/", "/deployments/web"])
def test_jobs_are_shown_with_their_next_and_last_run(path: str) -> None:
    """A time on another day has its day, and its hour too."""
    first = builders.workload("a", every="*", run=Run(at="0 8 * * *"))
    step = builders.workload("b", every="*", run=Run(), needs=("a",))
    hub = staged.NewHub(staged.version(1, workloads=(first, step)))
    job = JobStatus(next_at=hub.now + 86_400, outcome="done", ended_at=hub.now, took=4)
    hub.run(1, state="ready", job=job)
    found = render_page(
        path, "", snapshot.take_snapshot(hub.state, SnapshotExtras(), hub.now), hub.now
    )
    assert "16 Jan, 08:00<" in found.parts["jobs"]
    assert "done in 4 s" in found.parts["jobs"]
    assert ("Step 2, after a" in found.page) is (path != "/")
    assert not Reader(found.page).refused
