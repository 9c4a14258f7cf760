"""The warning about a full conntrack table."""

import pytest

from node.network import firewall


@pytest.mark.parametrize(
    ("count", "limit", "is_full"),
    [("65536\n", "65536\n", True), ("60000\n", "65536\n", False), ("9", "0", False)],
)
def test_warns_only_when_the_conntrack_table_is_full(tmp_path, count, limit, is_full):
    (tmp_path / "nf_conntrack_count").write_text(count)
    (tmp_path / "nf_conntrack_max").write_text(limit)
    warning = firewall.conntrack_warning(tmp_path)
    assert ("raise net.netfilter.nf_conntrack_max" in warning) == is_full


def test_no_warning_without_connection_tracking(tmp_path):
    assert firewall.conntrack_warning(tmp_path) == ""
