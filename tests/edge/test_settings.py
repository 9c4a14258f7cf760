import pytest

from edge.settings import SettingsReader, update_text


def strays(*names: str) -> tuple[str, ...]:
    """What is said of variables, where ``name`` and ``mesh_port`` are settings."""
    found = dict.fromkeys(names, "1")
    source = SettingsReader("EDGE_NODE_", ("name", "mesh_port"), lambda _key, value, _: value)
    return source.unknown_variables(found)


def test_settings_and_what_is_not_ours_are_left_alone() -> None:
    """A container is told EDGE_NODE, and every shell has a PATH."""
    assert strays("EDGE_NODE_NAME", "EDGE_NODE_MESH_PORT") == ()
    assert strays("EDGE_NODE", "EDGE_NODES_X", "EDGE_HUB_X", "PATH") == ()


@pytest.mark.parametrize(
    ("name", "near"),
    [
        ("EDGE_NODE_NAEM", "EDGE_NODE_NAME"),
        ("EDGE_NODE_PORT", "EDGE_NODE_MESH_PORT"),
        ("EDGE_NODE_name", "EDGE_NODE_NAME"),
    ],
)
def test_a_misspelt_one_is_named_with_its_nearest(name: str, near: str) -> None:
    """One look at the sentence mends it."""
    (said,) = strays(name, "EDGE_NODE_NAME")
    assert name in said
    assert f"did you mean {near}?" in said


def test_where_nothing_is_near_all_are_listed() -> None:
    """In the order of names, whatever the environment's."""
    first, second = strays("EDGE_NODE_Z", "EDGE_NODE_")
    assert "variable EDGE_NODE_:" in first
    assert second.endswith("write EDGE_NODE_ and one of MESH_PORT, NAME")


def test_a_file_is_changed_and_nothing_else_in_it() -> None:
    """A person's comments and other settings are theirs."""
    text = '# mine\nname = "old"\nnamed = 1\n'
    after = update_text(text, {"name": 'a"b', "hub": "https://hub:8443"})
    assert after == '# mine\nnamed = 1\nname = "a\\"b"\nhub = "https://hub:8443"\n'
    assert update_text(after, {}) == after
