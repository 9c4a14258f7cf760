"""A list that is watched tells each row when it is news, and once."""

import pytest

from edge.ctl import listing
from edge.ctl.listing import Listing
from edge.ctl.options import GlobalOptions


class Over(Exception):  # noqa: N818 - nobody's error
    """Whoever watched has seen enough."""


def watched(chosen, *answers):
    """Watch a hub that gives these answers, each with the ETag of the one before."""
    left = list(answers)

    def ask(etag, wait):
        assert etag == (str(len(left)) if len(left) < len(answers) else "")
        if not left:
            raise Over
        found = left.pop(0)
        return found, str(len(left))

    def table(rows):
        return "\n".join(["NAME  STATE", *(f"{r['name']}  {r['state']}" for r in rows)])

    shown = Listing(fetch=ask, data=lambda row: row, table=table, key=("name",))
    with pytest.raises(Over):
        listing.show(chosen, shown, is_watched=True)


def row(name, state, last_seen=0):
    """Return a device."""
    return {"name": name, "state": state, "last_seen": last_seen}


ANSWERS = (
    [row("n1", "ready"), row("n2", "ready")],
    None,
    [row("n1", "ready", last_seen=9), row("n2", "offline")],
    [row("n1", "ready")],
)


def test_people_read_titles_once_and_then_what_changed(capsys):
    """A device that merely reported again is no news."""
    watched(GlobalOptions(), *ANSWERS)
    said = capsys.readouterr()
    assert said.out.splitlines() == ["NAME  STATE", "n1  ready", "n2  ready", "n2  offline"]
    assert said.err == "n2 was removed\n"


def test_programs_read_a_line_of_json_for_each_change(capsys):
    """With the fields that the list itself has."""
    watched(GlobalOptions(output="json"), *ANSWERS)
    lines = capsys.readouterr().out.splitlines()
    assert lines[2:] == ['{"name":"n2","state":"offline","last_seen":0}']
    assert len(lines) == 3
