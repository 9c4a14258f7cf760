"""Detection of blocking firewalls, from shortened real ``nft`` output."""

import pytest

from edge.services import firewalls

DOCKER = """table ip nat {
	chain POSTROUTING {
		type nat hook postrouting priority srcnat; policy accept;
	}
}
table ip filter {
	chain FORWARD {
		type filter hook forward priority filter; policy drop;
		counter packets 0 bytes 0 jump DOCKER-USER
		iifname "docker0" oifname != "docker0" counter packets 0 bytes 0 accept
	}

	chain DOCKER-USER {
		counter packets 0 bytes 0 return
	}
}
"""
UFW = """table ip filter {
	chain FORWARD {
		type filter hook forward priority filter; policy drop;
		counter packets 15 bytes 900 jump ufw-before-forward
	}

	chain ufw-before-forward {
		counter packets 15 bytes 900 jump ufw-user-forward
	}

	chain ufw-user-forward {
	}
}
"""
FIREWALLD = """table inet firewalld {
	chain filter_FORWARD {
		type filter hook forward priority filter + 10; policy accept;
		ct status dnat accept
		jump filter_FORWARD_ZONES
		reject with icmpx admin-prohibited
	}

	chain filter_FORWARD_ZONES {
		goto filter_FWD_public
	}

	chain filter_FWD_public {
		jump filter_FWD_public_allow
		reject with icmpx admin-prohibited
	}

	chain filter_FWD_public_allow {
	}
}
"""
OWN = """table inet filter {
	chain forward {
		type filter hook forward priority filter; policy drop;
		ct state established,related accept
	}
}
"""
ALL = {"Docker": DOCKER, "ufw": UFW, "firewalld": FIREWALLD, "inet filter forward": OWN}


@pytest.mark.parametrize(("name", "ruleset"), ALL.items())
def test_detects_a_firewall_that_blocks_containers(name, ruleset):
    """The fix commands were tried with each real firewall."""
    assert firewalls.blocking_firewall(f"table inet tutti {{\n}}\n{ruleset}") == name
    assert firewalls.allow_containers_command(name).count("240.0.0.0/7") == 2


@pytest.mark.parametrize("ruleset", ALL.values())
def test_ignores_a_firewall_with_a_rule_for_containers(ruleset):
    rule = "\t\tip saddr 240.0.0.0/7 accept\n\t}\n}\n"
    fixed = ruleset.removesuffix("\t}\n}\n") + rule
    assert not firewalls.blocking_firewall(fixed)


@pytest.mark.parametrize(
    "ruleset",
    [
        "",
        DOCKER.replace("policy drop", "policy accept"),
        OWN.replace("ct state", 'oifname "eth0" ct state'),
        FIREWALLD.replace("allow {\n", 'allow {\n\t\toifname "eth0" accept\n'),
        FIREWALLD.replace("_public", "_trusted").replace(
            "allow\n\t\treject with icmpx admin-prohibited", "allow\n\t\taccept"
        ),
    ],
)
def test_reports_nothing_if_containers_may_pass(ruleset):
    assert not firewalls.blocking_firewall(ruleset)


@pytest.mark.parametrize("name", ["newwall", "inet a $(reboot)", "ip a b; reboot"])
def test_an_untrusted_name_is_never_part_of_a_command(name):
    """The name comes from a device, and users paste the command."""
    assert firewalls.allow_containers_command(name) == "nft list ruleset"
    assert firewalls.describe_blocking_firewall(name).startswith(f"{name} cuts")
