"""What a folder of manifests says of its fleet."""

import pytest

from edge.ctl.apply import fleet_file
from edge.ctl.apply.fleet_file import FleetFile
from edge.errors import ManifestError


def test_a_folder_says_whose_it_is():
    """And which labels its devices carry."""
    text = """
fleet = "shop"
set = "stores"
[node.till-7]
labels = { table = "12" }
"""
    wanted = FleetFile(fleet="shop", set="stores", labels={"till-7": {"table": "12"}})
    assert fleet_file.parse_fleet_file(text) == wanted
    assert fleet_file.parse_fleet_file("") == FleetFile()


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("flet = 1", "did you mean fleet?"),
        ("[node.n1]\nsite = 'a'", "set by its join token"),
        ("[node.n1]\nlabels = { a = 1 }", "node.n1.labels.a"),
        ("[node.n1]\nlabels = { 'fact.arch' = 'x' }", "facts are reported by the device"),
        ("[site.a]\nvoters = []", "list 1 to 15"),
        ("[site.a]\nvoters = ['n1', 'n1']", "twice"),
        ("[site.a]\nvoter = ['n1']", "did you mean voters?"),
        ("[node]\nn1 = 3", "write a table"),
    ],
)
def test_what_cannot_be_meant_is_refused(text, said):
    """With its place."""
    with pytest.raises(ManifestError) as raised:
        fleet_file.parse_fleet_file(text)
    assert said in str(raised.value)
    assert str(raised.value).startswith("fleet.toml:")


def test_another_fleets_folder_is_refused():
    """Whoever has two fleets types the wrong one some day."""
    found = FleetFile(fleet="shop")
    fleet_file.check_fleet(found, "shop", file="f")
    fleet_file.check_fleet(FleetFile(), "lab", file="f")
    with pytest.raises(ManifestError, match="--context"):
        fleet_file.check_fleet(found, "lab", file="f")
