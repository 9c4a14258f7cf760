"""Reports of blocking firewalls. Their detection is tested with the real nft."""

import pytest

from edge.services import firewalls


@pytest.mark.parametrize("ruleset", ["", "Segmentation fault", '{"nftables": []}'])
def test_reports_nothing_without_a_ruleset(ruleset):
    assert not firewalls.blocking_firewall(ruleset)


@pytest.mark.parametrize(
    ("report", "expected"),
    [("", False), ("ufw (input)", False), ("ufw", True), ("ip a b, ip a c (input)", True)],
)
def test_containers_keep_their_network_if_only_input_is_blocked(report, expected):
    assert firewalls.blocks_forwarding(report) is expected


@pytest.mark.parametrize(
    "name", ["newwall", "inet a $(reboot)", "ip a b; reboot", "ufw, ip a b' (input)"]
)
def test_an_untrusted_name_is_never_part_of_a_command(name):
    """The name comes from a device, and users paste the command."""
    assert firewalls.allow_containers_command(name) == "nft list ruleset"


def test_statement_without_a_json_form_is_skipped():
    ruleset = """{"nftables": [
        {"table": {"family": "ip", "name": "t"}},
        {"chain": {"family": "ip", "table": "t", "name": "c", "type": "filter", "hook": "input"}},
        {"rule": {"family": "ip", "table": "t", "chain": "c",
                  "expr": ["update @seen { ip saddr : ip daddr }", {"drop": null}]}}
    ]}"""
    assert firewalls.blocking_firewall(ruleset)
