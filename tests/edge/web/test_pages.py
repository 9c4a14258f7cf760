import pytest

from edge.web import pages

FOLLOWED = {"sec-fetch-mode": "navigate", "sec-fetch-dest": "document"}


@pytest.mark.parametrize(
    "path",
    [
        "/",
        "/sites/berlin",
        "/nodes/store-7-till-2",
        "/deployments/web",
        "/events",
        "/wall",
        "/live/",
        "/live/nodes/n1",
        "/static/tutti.css",
    ],
)
def test_accepts_dashboard_paths(path: str) -> None:
    assert pages.is_dashboard_path(path)


@pytest.mark.parametrize(
    "path",
    [
        "",
        "//nodes/n1",
        "/v1/nodes",
        "/live/v1/nodes",
        "/nodes/../v1/nodes",
        "/nodes/%2e%2e",
        "/nodes/..",
        "/static/../hub.key",
        "/static/.hidden",
        "/nodes/n1/",
        "/nodes/n1\n",
        "/nodes\\n1",
        "http://elsewhere/",
        "/static/",
        "/nodes/" + "n" * 200,
    ],
)
def test_rejects_api_paths_traversal_and_other_hosts(path: str) -> None:
    assert not pages.is_dashboard_path(path)


def test_cross_site_requests_are_detected_except_navigation() -> None:
    for site in ("cross-site", "same-site"):
        assert pages.is_cross_site({"sec-fetch-site": site})
        framed = {**FOLLOWED, "sec-fetch-dest": "iframe"}
        assert pages.is_cross_site({"sec-fetch-site": site, **framed})
        assert not pages.is_cross_site({"sec-fetch-site": site, **FOLLOWED})
    for site in ("none", "same-origin"):
        assert not pages.is_cross_site({"sec-fetch-site": site})
    assert not pages.is_cross_site({})


def test_finds_a_cookie_among_others() -> None:
    """Browsers send those of all ports of an address."""
    header = "other=1; tutti=se=cret;x=2"
    assert pages.cookie_value(header, "tutti") == "se=cret"
    assert pages.cookie_value(header, "tut") == ""
    assert pages.cookie_value("", "tutti") == ""
