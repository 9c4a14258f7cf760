from pathlib import Path

from edge.lab import layout
from edge.lab.network import hosts

OWN = "127.0.0.1 localhost\n# printer\n10.0.0.9\tprinter\n"


def lab(name: str, hubs: int):
    """A lab with so many hubs."""
    places, more = layout.parse_nodes(1, None), layout.parse_servers(hubs, None, None)
    return layout.plan_lab(name, "10.90.0.0/24", places, Path("/labs"), more)


def test_labs_leave_the_file_as_they_found_it(tmp_path: Path) -> None:
    """Each has its own lines, once."""
    path = tmp_path / "hosts"
    path.write_text(OWN)
    for name in ("a", "ab", "ab"):
        hosts.add_entries(lab(name, 2), path)
    hosts.remove(lab("a", 1), path)
    lines = [e.split()[:2] for e in path.read_text().removeprefix(OWN).splitlines()]
    assert lines == [[f"10.90.0.{n}", "hub.ab.tutti.test"] for n in (2, 5)]
    hosts.remove(lab("ab", 2), path)
    assert path.read_text() == OWN


def test_an_ordinary_lab_needs_no_such_file(tmp_path: Path) -> None:
    """One hub is known by its address."""
    hosts.add_entries(lab("a", 1), tmp_path / "hosts")
    assert not [*tmp_path.iterdir()]
