from typing import Any

from edge.ctl.dashboard import access_control
from edge.ctl.dashboard.access_control import BrowserRequest, DashboardAuth

ME, ANOTHER = 1000, 1001
HOST = "127.0.0.1:8440"


def asked(path: str = "/", user: int | None = ME, **headers: str) -> BrowserRequest:
    """A request of a browser on this machine."""
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    return BrowserRequest(path=path, headers={"host": HOST, **named}, user=user)


def entered(**changes: Any) -> DashboardAuth:
    """A gate that let somebody in with the cookie ``c1``."""
    made = DashboardAuth(link="first")
    assert made.log_in(asked("/enter/first", **changes), "c1", "second")
    return made


def test_a_link_is_good_once() -> None:
    """Whoever finds it in a history or a log comes too late."""
    made = entered()
    assert not made.log_in(asked("/enter/first"), "c2", "third")
    assert made.link == "second"
    assert made.log_in(asked("/enter/second"), "c2", "third")


def test_a_wrong_link_uses_none_up() -> None:
    """Somebody who guesses keeps nobody out."""
    made = DashboardAuth(link="first")
    for wrong in ("", "firs", "firstt", "ü"):
        assert not made.log_in(asked(f"/enter/{wrong}"), "c1", "second")
    assert made.log_in(asked("/enter/first"), "c1", "second")


def test_only_who_came_by_a_link_is_known() -> None:
    """By the cookie, whatever others are there."""
    made = entered()
    assert made.has_session(asked(cookie="a=b; tutti=c1"))
    assert not made.has_session(asked(cookie="tutti=c2"))
    assert not made.has_session(asked(cookie="tutti="))
    assert not made.has_session(asked())
    assert not DashboardAuth(link="first").has_session(asked(cookie="tutti="))


def test_a_cookie_is_worth_nothing_to_another_user() -> None:
    """A server on another port of 127.0.0.1 is shown it by the browser."""
    made = entered()
    assert not made.has_session(asked(cookie="tutti=c1", user=ANOTHER))
    assert not made.has_session(asked(cookie="tutti=c1", user=None))


def test_a_link_on_a_command_line_is_for_its_user() -> None:
    """Everybody on the machine sees with what a browser was started."""
    made = DashboardAuth(link="first", allowed_uid=ME)
    assert not made.log_in(asked("/enter/first", user=ANOTHER), "c1", "second")
    assert not made.log_in(asked("/enter/first", user=None), "c1", "second")
    assert made.log_in(asked("/enter/first"), "c1", "second")


def test_a_name_that_leads_here_gets_nothing() -> None:
    """DNS rebinding: the page of a stranger's domain asks its own name."""
    for host in ("evil.example:8440", "evil.example", "", "127.0.0.1.evil.example"):
        assert access_control.rejection_reason(asked(host=host))
        assert not DashboardAuth(link="first").log_in(asked("/enter/first", host=host), "c", "n")
    for host in (HOST, "localhost:9000", "127.0.0.1"):
        assert not access_control.rejection_reason(asked(host=host))


def test_a_script_of_another_site_gets_nothing() -> None:
    """Whatever cookie the browser sends with it."""
    assert access_control.rejection_reason(
        asked(sec_fetch_site="cross-site", sec_fetch_mode="no-cors")
    )
    assert not access_control.rejection_reason(asked(sec_fetch_site="same-origin"))


def test_the_oldest_session_makes_room() -> None:
    """Links are free, memory is not."""
    made = DashboardAuth(link="0")
    for number in range(access_control.SESSIONS_MAX + 1):
        assert made.log_in(asked(f"/enter/{number}"), f"c{number}", f"{number + 1}")
    assert not made.has_session(asked(cookie="tutti=c0"))
    assert made.has_session(asked(cookie=f"tutti=c{access_control.SESSIONS_MAX}"))
    assert len(made.sessions) == access_control.SESSIONS_MAX


def test_the_cookie_stays_with_this_server() -> None:
    """No script reads it, no other site's request has it."""
    said = access_control.set_cookie("x").split("; ")
    assert said[0] == "tutti=x"
    assert {"HttpOnly", "SameSite=Strict"} <= set(said)
