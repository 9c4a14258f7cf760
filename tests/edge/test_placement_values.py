"""Labels in a manifest's texts, and what a device has there."""

from edge.placement import substitution
from tests.support import builders

GIVEN = {"table": "12", "site": "kiosk", "node": "n1"}


def test_a_label_gives_its_value():
    """Other tools' own marks are theirs, and two @ are one."""
    text = "table=@{table} ${HOME} {{ x }} @@{table} @{other} me@example.org"
    told = "table=12 ${HOME} {{ x }} @{table} @{other} me@example.org"
    assert substitution.substitute(text, GIVEN) == told
    assert substitution.referenced_labels([text, "@{site}"]) == ("node", "other", "site", "table")
    assert substitution.referenced_labels(["me@example.org ${HOME}"]) == ()


def test_a_workload_is_told_what_its_device_lacks():
    """Site and name are no labels: each device has them."""
    workload = builders.workload("web", values=("node", "site", "table"))
    assert substitution.missing_label(workload, {"table": ""}) == ""
    assert substitution.missing_label(workload, {}) == "table"


def test_nothing_is_replaced_where_no_label_was_meant():
    """Texts that were signed before this was known stay as they are."""
    old = builders.workload("web", env={"A": "@{table}"})
    assert substitution.substitute_workload(old, GIVEN) == old
    new = builders.workload("web", env={"A": "@{table}"}, values=("table",))
    assert substitution.substitute_workload(new, GIVEN).env == {"A": "12"}
