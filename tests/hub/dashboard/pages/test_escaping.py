"""Untrusted text from devices and users is escaped on every page.

Document validation already rejects such names, but the pages do not rely on that.
"""

from html.parser import HTMLParser

import pytest
from msgspec.structs import replace

from edge.api.alerts import AlertRow
from edge.api.hub import Event
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras, DashboardSnapshot
from hub.dashboard.pages import render_page
from tests.support import builders, corner_shops
from tests.support.corner_shops import NOW, Shops

MARKUP = "\"'><img src=x onerror=alert(1)><!--{{ 7 * 7 }}`reboot`&lt;"
HOSTILE_TEXTS = {
    "markup": MARKUP,
    "turned": "\u202etxt.exe\u2066\u200f",
    "control": "\x1b]0;title\x07\x1b[2J\x00\x7f\x85\u2028",
    "lines": "=HYPERLINK(1)\r\n\r\nevent: part\ndata: <b>",
    "long": "W" * 256,
}


def fleet(text: str) -> DashboardSnapshot:
    """Return a fleet that has this text in every name, label and reason."""
    shops = Shops()
    site, till, gate = f"store{text}", f"till{text}", f"gate{text}"
    for name in (till, gate):
        shops.join(name, site, labels={"role": text, text: text})
    bound = f"web/web@{till}"
    shops.run(till, bound, state="backing-off", healthy=False, reason=text, restarts=3)
    shops.run(gate, "web/web.1")
    for version in (1, 2):
        web = builders.workload("web", every="*", env={text: f"{text}{version}"})
        shops.add_document(builders.deployment("web", version, workloads=(web,)))
    shops.settle().queue(f"new{text}", site)
    shops.relay(gate, NOW)
    latest = shops.state.reports[corner_shops.fingerprint_of(till)]
    facts = replace(corner_shops.BOARD, model=text, serial=text)
    report = replace(latest.report, seq=99, facts=facts, address=text)
    shops.state.add_device_report(report, NOW, None)
    parts = {"subject": f"{till} {text}", "text": text, "node": till, "site": site}
    event = Event(id=1, at=NOW, kind="alarm", **parts)
    alert = AlertRow(
        id="a", kind="clock-wrong", text=f"{text}: {text}", began_at=NOW, subjects=(gate,)
    )
    extras = DashboardExtras(version=text, url="https://h:1", events=(event,), alerts=(alert,))
    return replace(snapshot.take_snapshot(shops.state, extras, NOW), fleet=text)


class Skeleton(HTMLParser):
    """The elements of a page with their attributes, without any text."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.elements: list[tuple[str, ...]] = []
        self.feed(page)

    def handle_starttag(self, tag, attrs) -> None:
        self.elements.append((tag, *(name for name, _ in attrs)))


@pytest.mark.parametrize("text", HOSTILE_TEXTS.values(), ids=HOSTILE_TEXTS)
@pytest.mark.parametrize(
    "path", ["/", "/deployments/web", "/enrol", "/events", "/nodes/till", "/sites/store", "/wall"]
)
def test_untrusted_text_adds_no_markup_or_control_characters(path: str, text: str) -> None:
    is_named = path.count("/") > 1 and "web" not in path
    query = "q=&state=" if path == "/" else ""
    plain = render_page(f"{path}{'x' if is_named else ''}", query, fleet("x"), NOW)
    hostile = render_page(f"{path}{text if is_named else ''}", query, fleet(text), NOW)
    assert plain is not None
    assert hostile is not None
    assert hostile.status == plain.status == 200
    assert Skeleton(hostile.page).elements == Skeleton(plain.page).elements
    assert all(each.isprintable() for each in hostile.page.split("\n"))
