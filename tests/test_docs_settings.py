"""The files that the manual recommends for each size of site behave as it says."""

import json
import re

import pytest
from click.testing import CliRunner

from edge import manifest
from edge.tools.ctl.commands.simulate import simulate
from tests.support import manual

(TWO,) = manual.code_blocks("guides/site-sizes.md", "toml")
THREE = TWO.replace('failover = "available"\n', "")
"""The page describes this manifest as an edit of the one for two devices."""
DATABASE = "shop/db~shop-1"
FAULT_AT = 60
"""Seconds; by then the database has its lease, and the standby has a copy."""
A_FEW_SECONDS = 8.0


@pytest.fixture
def simulate_shop(tmp_path):
    """Return a function that simulates one shop, and returns the outcome of its database."""

    def run(text, devices, *faults):
        file = tmp_path / "tutti.toml"
        file.write_text(text)
        site = ("--site", f"shop-1:{devices}")
        arguments = [str(file), *site, "--for", "110s", "-o", "json", *faults]
        done = CliRunner().invoke(simulate, arguments, catch_exceptions=False)
        assert done.exit_code == 0, done.output
        result = json.loads(done.stdout)
        return next(each for each in result["replicas"] if each["replica"] == DATABASE)

    return run


def database(text):
    workloads = manifest.parse(text, file="tutti.toml").workloads
    return next(each.template for each in workloads if each.name == "db")


@pytest.mark.parametrize("text", [TWO, THREE], ids=["two", "three"])
def test_each_manifest_is_complete_and_backs_up_its_database(text):
    assert database(text).backup


def test_getting_started_uses_no_term_of_the_lease_protocol():
    pages = (page for page in (manual.DOCS / "start").glob("*.md") if page.name != "tutorial.md")
    terms = re.compile(r"(?i)\b(?:voter|lease|taker|term|quorum|fencing|witness|strict)s?\b")
    found = {page.name: terms.findall(page.read_text()) for page in pages}
    assert 0 < len(found) <= 6
    assert {name: words for name, words in found.items() if words} == {}


@pytest.mark.slow
@pytest.mark.parametrize(("text", "devices"), [(TWO, 2), (THREE, 3)], ids=["two", "three"])
def test_database_fails_over_without_the_hub_in_the_stated_time(simulate_shop, text, devices):
    (primary,) = simulate_shop(text, devices, "--for", f"{FAULT_AT}s")["nodes"]
    faults = ("--cut", "hub@1s", "--cut", "broker@1s", "--kill", f"{primary}@{FAULT_AT}s")
    outcome = simulate_shop(text, devices, *faults)
    began, ended = outcome["gaps"][-1]
    assert outcome["takeovers"] == 1
    assert 0 <= ended - began - database(text).replicate.failover_after <= A_FEW_SECONDS


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "devices", "runs_twice"), [(TWO, 2, True), (THREE, 3, False)], ids=["two", "three"]
)
def test_only_a_pair_runs_two_databases_in_a_split(simulate_shop, text, devices, runs_twice):
    (primary,) = simulate_shop(text, devices, "--for", f"{FAULT_AT}s")["nodes"]
    others = sorted({f"n{number + 1}" for number in range(devices)} - {primary})
    split = f"{primary}|{','.join(others)},broker@{FAULT_AT}s"
    outcome = simulate_shop(text, devices, "--partition", split)
    assert outcome["takeovers"] == 1
    assert bool(outcome["doubled_seconds"]) == runs_twice
