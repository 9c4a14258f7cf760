from hub.dashboard.pages import rendering, router
from hub.dashboard.parts.times import TimeFormatter


def missing(name: str) -> rendering.RenderedPage:
    """A small page with a name on it."""
    around = {**router.LAYOUT_DEFAULTS, "clock": TimeFormatter(now=1.0), "title": "none"}
    values = {**around, "name": name, "suggestion": "", "kind": "nodes"}
    return rendering.render("not_found.html", values, rendering.NOT_FOUND)


def test_what_people_wrote_stays_text() -> None:
    """A name is no markup, and does not turn the text around it."""
    page = missing("<script>alert(1)</script>\u202e\x1b[31m").page
    assert "&lt;script&gt;alert(1)&lt;/script&gt;��[31m" in page
    assert "<script>" not in page


def test_lines_become_one() -> None:
    """A reason may have been a page of a program's output."""
    assert "one two" in missing("one\n\ttwo").page


def test_a_page_comes_with_its_live_parts() -> None:
    """Each is an element of the page, found there by its name."""
    shown = missing("x")
    assert shown.status == 404
    assert list(shown.parts) == ["tab", "menu", "notices"]
    assert shown.parts["notices"].startswith('<aside id="notices"')
    assert shown.parts["notices"] in shown.page
