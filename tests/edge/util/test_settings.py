import pytest

from edge.util.settings import SettingsReader, update_settings_text


def unknown_variables(*names: str) -> tuple[str, ...]:
    """Return the warnings for variables, given the settings ``name`` and ``mesh_port``."""
    environment = dict.fromkeys(names, "1")
    source = SettingsReader("EDGE_NODE_", ("name", "mesh_port"), lambda _key, value, _: value)
    return source.unknown_env_var_messages(environment)


def test_ignores_known_settings_and_variables_without_the_prefix() -> None:
    """Containers get EDGE_NODE, which must not count as a typo."""
    assert unknown_variables("EDGE_NODE_NAME", "EDGE_NODE_MESH_PORT") == ()
    assert unknown_variables("EDGE_NODE", "EDGE_NODES_X", "EDGE_HUB_X", "PATH") == ()


@pytest.mark.parametrize(
    ("name", "near"),
    [
        ("EDGE_NODE_NAEM", "EDGE_NODE_NAME"),
        ("EDGE_NODE_PORT", "EDGE_NODE_MESH_PORT"),
        ("EDGE_NODE_name", "EDGE_NODE_NAME"),
    ],
)
def test_suggests_the_closest_setting_for_a_typo(name: str, near: str) -> None:
    (message,) = unknown_variables(name, "EDGE_NODE_NAME")
    assert name in message
    assert f"did you mean {near}?" in message


def test_lists_all_settings_if_none_is_close() -> None:
    first, second = unknown_variables("EDGE_NODE_Z", "EDGE_NODE_")
    assert "variable EDGE_NODE_:" in first
    assert second.endswith("use EDGE_NODE_ followed by one of MESH_PORT, NAME")


def test_update_text_preserves_comments_and_other_settings() -> None:
    text = '# mine\nname = "old"\nnamed = 1\n'
    after = update_settings_text(text, {"name": 'a"b', "hub": "https://hub:8443"})
    assert after == '# mine\nnamed = 1\nname = "a\\"b"\nhub = "https://hub:8443"\n'
    assert update_settings_text(after, {}) == after
