from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras
from hub.dashboard.pages import rendering, router
from tests.support.corner_shops import NOW, Shops


def footer_with(text: str) -> rendering.RenderedPage:
    """Render the small "not found" page with this text as the hub's version."""
    extras = DashboardExtras(version=text, url="https://hub:1")
    return router.render_page(
        "/nodes/x", "", snapshot.take_snapshot(Shops().state, extras, NOW), NOW
    )


def test_escapes_markup_and_control_characters() -> None:
    page = footer_with("<script>alert(1)</script>\u202e\x1b[31m").page
    assert "&lt;script&gt;alert(1)&lt;/script&gt;��[31m" in page
    assert "<script>" not in page


def test_collapses_line_breaks() -> None:
    assert "one two" in footer_with("one\n\ttwo").page


def test_returns_the_live_parts_of_the_page() -> None:
    rendered = footer_with("x")
    assert rendered.status == 404
    assert list(rendered.parts) == ["tab", "menu", "notices"]
    assert rendered.parts["notices"].startswith('<aside id="notices"')
    assert rendered.parts["notices"] in rendered.page
