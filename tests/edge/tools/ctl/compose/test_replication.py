"""`replicate` under `x-edge`, and the failover mode that it implies."""

import pytest

from edge.errors import ManifestError
from edge.model.replication import Replicate
from edge.util.notices import WarningLine
from tests.support.compose_files import converted, parse


def conversion(db, web=""):
    text = f"""\
services:
  db:
    image: a.b/db
    volumes: ["data:/data"]
    x-edge: {{ {db} }}
  web:
    image: a.b/web
    {web}
volumes: {{ data: }}
"""
    return converted(text)


def project(db, web=""):
    return parse(conversion(db, web))


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("true", Replicate()),
        ("{}", Replicate()),
        ("false", None),
        ("{ every: 30s, copies: 2 }", Replicate(every=30, copies=2, max_lag=300)),
    ],
)
def test_converts_the_settings(value, expected):
    assert project(f"replicate: {value}").workloads[0].template.replicate == expected


@pytest.mark.parametrize(
    ("db", "web", "is_together", "modes"),
    [
        ("replicate: false", "", True, ["none", "none"]),
        ("replicate: true", "", True, ["available", "available"]),
        ("replicate: {}, failover: available", "", True, ["available", "available"]),
        ("replicate: true, failover: none", "", True, ["none", "none"]),
        ("replicate: true", "x-edge: { failover: none }", True, ["none", "none"]),
        ("replicate: true, failover: strict", "", False, ["strict", "none"]),
        ("replicate: true", "scale: 2", False, ["available", "none"]),
    ],
)
def test_services_that_share_a_device_fail_over_together(db, web, is_together, modes):
    written = project(db, web)
    assert written.together == is_together
    assert [each.template.failover for each in written.workloads] == modes


@pytest.mark.parametrize(
    ("db", "web", "line"),
    [
        ("replicate: { every: 1s }", "", 5),
        ("replicate: ", "", 5),
        ("replicate: true", 'volumes: ["/srv/www:/www"]', 8),
    ],
)
def test_errors_name_the_line_of_the_compose_file(db, web, line):
    with pytest.raises(ManifestError) as caught:
        project(db, web)
    assert caught.value.line == line


@pytest.mark.parametrize(
    ("db", "web", "is_inherited"),
    [
        ("replicate: true", "x-edge: { failover: available }", True),
        ("replicate: true", "x-edge: { failover: none }", True),
        ("replicate: true", "", False),
        ("replicate: true, failover: available", "x-edge: { failover: available }", False),
        ("replicate: true, failover: strict", "x-edge: { failover: available }", False),
    ],
)
def test_warns_if_data_gets_the_mode_of_another_service(db, web, is_inherited):
    warnings = [each for each in conversion(db, web).notices if isinstance(each, WarningLine)]
    assert any("db" in each and "web" in each for each in warnings) == is_inherited
