"""A device that has more connections than its kernel keeps."""

import pytest

from node.network import conntrack


@pytest.mark.parametrize(
    ("count", "most", "is_full"),
    [("65536\n", "65536\n", True), ("60000\n", "65536\n", False), ("9", "0", False)],
)
def test_a_full_table_is_told_with_its_cure(tmp_path, count, most, is_full):
    """And nothing is told before."""
    (tmp_path / "nf_conntrack_count").write_text(count)
    (tmp_path / "nf_conntrack_max").write_text(most)
    told = conntrack.table_full_warning(tmp_path)
    assert ("raise net.netfilter.nf_conntrack_max" in told) == is_full


def test_a_kernel_without_one_has_no_trouble(tmp_path):
    """Nothing passes through it then."""
    assert conntrack.table_full_warning(tmp_path) == ""
