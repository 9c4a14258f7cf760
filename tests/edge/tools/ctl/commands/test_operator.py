"""What `edgectl operator remove` says before it changes anything."""

import shlex
from types import SimpleNamespace

import click
import pytest

from edge.api.links import LinkRow
from edge.errors import ConfigError
from edge.model import Hours
from edge.tools.ctl.commands import node, operator, root
from edge.tools.ctl.commands.dashboard import dashboard
from edge.tools.ctl.fleet import leftovers
from edge.tools.ctl.fleet.countersigning import Review
from edge.tools.ctl.fleet.fleet import OPERATOR_KEY_FILE
from edge.tools.ctl.keys import operator_removal
from edge.tools.ctl.keys.operator_removal import Takeover
from edge.tools.ctl.output import terminal
from edge.tools.ctl.secrets.inventory import StoredValue
from edge.util.units import DAY
from tests.support import builders
from tests.support.builders import NOW


def link(name, owner="anna", shows="all", **fields):
    ends_at = NOW + 90 * DAY
    return LinkRow(name=name, operator=owner, shows=shows, made_at=NOW, ends_at=ends_at, **fields)


def test_the_operators_links_are_listed_before_the_question(tmp_path, monkeypatch, capsys):
    def decline(*_, **__):
        raise click.Abort

    links = (link("hotel", site="hotel"), link("lobby", owner="operator"))
    (tmp_path / OPERATOR_KEY_FILE).touch()
    fleet = SimpleNamespace(
        folder=tmp_path,
        now=lambda: NOW,
        operator_public_key=builders.operator().key,
        trusted_keys=builders.trusted(operators=(builders.operator(), builders.operator("anna"))),
        ledger=builders.empty_ledger(),
        store=SimpleNamespace(next_document_version=lambda _: 2),
        hub=SimpleNamespace(list_dashboard_links=lambda: links),
    )
    monkeypatch.setattr(terminal, "is_interactive", lambda: True)
    monkeypatch.setattr(click, "confirm", decline)
    with pytest.raises(click.Abort):
        operator._remove_key(fleet, "anna", None, is_yes=False, is_deleting=False)  # noqa: SLF001
    printed = capsys.readouterr().err
    assert leftovers.share_link_command(links[0]) in printed
    assert "lobby" not in printed


@pytest.mark.parametrize(
    ("row", "expected"),
    [
        (link("a", site="hotel", series=("cold/*",)), ("phone", "hotel", ("cold/*",))),
        (link("a", shows="wall", series=()), ("wall", None, ("none",))),
        (link("a"), ("phone", None, ())),
    ],
)
def test_the_printed_command_grants_the_same_access(row, expected):
    words = shlex.split(leftovers.share_link_command(row))
    options = dashboard.make_context("dashboard", words[2:]).params
    assert (options["kind"], options["site"], options["series"]) == expected
    assert (options["name"], options["lasts"]) == ("a", 90 * DAY)


def test_the_values_of_one_secret_are_listed_in_one_line():
    names = [*(f"vet/password~c-{number}" for number in range(50)), "vet/token"]
    values = [StoredValue(name=name, version=1, scope="", copies={}) for name in names]
    review = SimpleNamespace(ledger=builders.empty_ledger())
    takeover = Takeover(operator="anna", review=review, documents=(), values=values)
    _, password, token = takeover.lines()
    assert ("50" in password, "vet/token" in token) == (True, True)


@pytest.mark.parametrize("command", [node.reboot, root.remove])
def test_commands_that_do_not_ask_accept_yes(command):
    command.make_context("edgectl", ["n1", "--yes"])


@pytest.mark.parametrize(("count", "expected"), [(2, 2), (300, 1)])
def test_many_site_records_are_listed_in_one_line(count, expected):
    settings = {"values": {"city": "Lisbon"}, "hours": Hours(opens="0 7 * * *", lasts=3600.0)}
    records = [builders.site_record(site=f"c-{number}", **settings) for number in range(count)]
    review = Review(ledger=builders.empty_ledger(), verdicts={}, missed_deletions={})
    _, *lines = Takeover(operator="anna", review=review, documents=records, values=()).lines()
    lines = [each for each in lines if "edgectl operator countersign anna" not in each]
    assert len(lines) == expected
    assert all("Lisbon" in e and "0 7 * * *" in e and "{" not in e for e in lines)


def test_the_summary_names_a_command_that_lists_every_value_before_signing(monkeypatch):
    values = [f"https://till-{number}.example" for number in range(30)]
    records = [builders.site_record(site=f"c-{n}", values={"url": e}) for n, e in enumerate(values)]
    review = Review(ledger=builders.empty_ledger(), verdicts={}, missed_deletions={})
    takeover = Takeover(operator="anna", review=review, documents=records, values=())
    assert "`edgectl operator countersign anna`" in "\n".join(takeover.lines())
    printed = []
    ui = SimpleNamespace(print_message=printed.append, is_interactive=lambda: False)
    monkeypatch.setattr(operator_removal, "prepare", lambda *_, **__: takeover)
    with pytest.raises(ConfigError):
        operator_removal.take_over(SimpleNamespace(ui=ui), "anna", is_yes=False, keep_tokens=None)
    assert all(each in "\n".join(printed) for each in values)
