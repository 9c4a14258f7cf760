"""Detection of host firewalls that block containers, with the real nft and iptables."""

import subprocess

import pytest

from edge.services import firewalls
from node.network.firewall import RULES_FILE


def nft(rules):
    return f"nft -f - <<'END'\n{rules}\nEND\n"


def own_firewall(forward="", inbound=""):
    return f"""table inet filter {{
        chain input {{
            type filter hook input priority 0; policy drop
            ct state vmap {{ established : accept, invalid : drop }}
            iifname "lo" accept
            ip protocol icmp accept
            tcp dport 22 accept
            udp dport {{ 53, 8445-8446 }} accept
            {inbound}
        }}
        chain forward {{
            type filter hook forward priority 0; policy drop
            ct state established,related accept
            {forward}
        }}
    }}"""


def zones(rule=""):
    """The structure of firewalld 2, whose chains accept by policy and end in a reject."""
    return nft(f"""table inet firewalld {{
        chain zone {{ {rule}
        }}
        chain policies {{ jump zone; reject with icmpx admin-prohibited; }}
        chain filter_FORWARD {{
            type filter hook forward priority 10; policy accept
            ct status dnat accept
            jump policies
        }}
    }}""")


DOCKER = """iptables -N DOCKER-USER; iptables -P FORWARD DROP
iptables -A FORWARD -j DOCKER-USER; iptables -A DOCKER-USER -j RETURN
iptables -A FORWARD -o docker0 -j ACCEPT
"""
IPTABLES = """for chain in INPUT FORWARD; do
    iptables -P $chain DROP
    iptables -A $chain -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
done
"""
UFW = f"""{IPTABLES}iptables -N ufw-user-forward; iptables -A FORWARD -j ufw-user-forward
iptables -N local; iptables -A local -m addrtype --dst-type LOCAL -j RETURN
iptables -A local -j DROP; iptables -A INPUT -j local
"""
UFW_ROUTES = "iptables -A ufw-user-forward -s 240.0.0.0/7 -j ACCEPT\n"
UFW_INPUT = "iptables -A INPUT -i tt+ -s 240.0.0.0/7 -j ACCEPT\n"
FROM_VETHS = 'iifname "tt*" accept'


def ruleset_after(script):
    """Run a script in a new network namespace, and return the resulting ruleset."""
    script = f"set -e\nnft -f {RULES_FILE}\n{script}\nnft --json --terse list ruleset"
    done = subprocess.run(
        ["unshare", "--net", "sh", "-c", script], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def report_after(script):
    return firewalls.blocking_firewall(ruleset_after(script))


CASES = {
    "none": ("", ""),
    "firewalld": (zones(), "firewalld"),
    "firewalld trusts the range": (zones("ip saddr 240.0.0.0/7 accept"), ""),
    "firewalld forwards to the LAN": (zones('oifname "eth0" accept'), ""),
    "Docker": (DOCKER, "Docker"),
    "Docker accepts by policy": (DOCKER + "iptables -P FORWARD ACCEPT", ""),
    "ufw": (UFW, "ufw"),
    "ufw beside Docker": (UFW + DOCKER, "ufw"),
    "ufw allows only input": (UFW + UFW_INPUT, "ufw"),
    "ufw allows only forwarding": (UFW + UFW_ROUTES, "ufw (input)"),
    "ufw allows both": (UFW + UFW_ROUTES + UFW_INPUT, ""),
    "only input drops": (nft(own_firewall(FROM_VETHS)), "inet filter input (input)"),
    "rules by interface": (nft(own_firewall(FROM_VETHS, FROM_VETHS)), ""),
    "outbound is blocked on purpose": (
        nft(own_firewall("ip daddr 240.0.0.0/7 accept", FROM_VETHS)),
        "",
    ),
    "a match that is not evaluated": (nft(own_firewall("mark 1 accept", "mark 1 accept")), ""),
}


@pytest.mark.parametrize(("script", "expected"), CASES.values(), ids=CASES)
def test_reports_a_firewall_only_if_it_certainly_blocks(script, expected):
    assert report_after(script) == expected


@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        (FROM_VETHS, True),
        ("udp dport 61053 accept", True),
        ("udp dport { 61053, 61054 } accept", False),
        ('iifname "eth0" accept', False),
    ],
)
def test_detects_a_firewall_that_drops_dns_queries_from_the_lan(rule, expected):
    """Opening port 53 is not enough, because the queries are redirected first."""
    assert firewalls.drops_lan_dns(ruleset_after(nft(own_firewall(inbound=rule)))) is expected


def test_command_for_nftables_conf_works_at_once_and_after_a_reboot(tmp_path):
    conf = tmp_path / "nftables.conf"
    conf.write_text(f"flush ruleset\n{own_firewall()}")
    boot = f"nft -f {conf}\n"
    command = firewalls.allow_containers_command(report_after(boot))
    assert "/etc/nftables.conf" in command
    assert not report_after(boot + command.replace("/etc/nftables.conf", str(conf)))
    assert not report_after(boot)


def test_command_for_plain_iptables_rules_allows_containers():
    command = firewalls.allow_containers_command(report_after(IPTABLES))
    assert not report_after(IPTABLES + command.removesuffix(f"&& {firewalls.SAVE_IPTABLES}"))
