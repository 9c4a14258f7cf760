"""The question about devices that nobody approved yet."""

from edge.api.nodes import NodeRow
from edge.ctl.fleet import approval
from edge.ctl.secrets import approval_prompt
from tests.support import builders as a

N1 = a.Device("n1")


def device():
    """Return a device that just joined."""
    (found,) = approval.devices(a.ledger_of(a.enrolled(N1)))
    return found


def test_a_newcomer_is_told_by_what_it_shows_itself():
    """Name and site could be anybody's, the id is of its keys."""
    said = approval_prompt.describe_device(device(), a.NOW)
    assert said.startswith(f"n1 at home: {N1.id}, joined 2027-01-15")
    assert said.endswith("with v1")


def test_without_a_terminal_only_yes_is_a_yes(capsys):
    """What is approved is named all the same, before."""
    row = NodeRow(name="n1", id=N1.id, site="home", labels={}, state="ready")
    assert approval_prompt.make_approval_prompt([row], is_yes=True)([device()])
    said = capsys.readouterr().err
    assert N1.id in said
    assert "--yes" not in said
    assert not approval_prompt.make_approval_prompt([row], is_yes=False)([device()])
    said = capsys.readouterr().err
    assert N1.id in said
    assert "they get no secrets: if they are yours, add --yes" in said
