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
def test_pages_have_their_addresses(path: str) -> None:
    """As the pages link to each other."""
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
def test_nothing_else_is_an_address(path: str) -> None:
    """Neither the API, nor what leads out of a folder, nor another host."""
    assert not pages.is_dashboard_path(path)


def test_a_page_of_another_site_gets_nothing() -> None:
    """No script, frame or picture; a link that a person follows is no attack."""
    for site in ("cross-site", "same-site"):
        assert pages.is_cross_site({"sec-fetch-site": site})
        framed = {**FOLLOWED, "sec-fetch-dest": "iframe"}
        assert pages.is_cross_site({"sec-fetch-site": site, **framed})
        assert not pages.is_cross_site({"sec-fetch-site": site, **FOLLOWED})
    for site in ("none", "same-origin"):
        assert not pages.is_cross_site({"sec-fetch-site": site})
    assert not pages.is_cross_site({})


def test_a_cookie_is_found_among_others() -> None:
    """Browsers send those of all ports of an address."""
    header = "other=1; tutti=se=cret;x=2"
    assert pages.cookie_value(header, "tutti") == "se=cret"
    assert pages.cookie_value(header, "tut") == ""
    assert pages.cookie_value("", "tutti") == ""
