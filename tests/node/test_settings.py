"""Device settings: flags override the environment, which overrides the file."""

from pathlib import Path

import pytest

from edge.errors import ConfigError
from edge.telemetry.series import DEFAULT_SERIES_MAX, HIGHEST_SERIES_MAX
from node import settings


def test_flags_override_environment_and_file(tmp_path):
    file = tmp_path / "node.toml"
    file.write_text('name = "a"\nhub = "https://one:1"\nuplink = "metered"\n')
    result = settings.load(file, {"EDGE_NODE_NAME": "b"}, {"hub": "https://two:2"})
    assert (result.name, result.hub, result.uplink) == ("b", "https://two:2", "metered")


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ('nmae = "a"', "nmae"),
        ('uplink = "lte"', "uplink"),
        ('guard = "cron"', "guard"),
        ("name = 3", "name"),
        ("resync_every = -1", "resync_every"),
        ("= 1", "node.toml"),
    ],
)
def test_invalid_file_names_the_setting(tmp_path, text, named):
    file = tmp_path / "node.toml"
    file.write_text(text)
    with pytest.raises(ConfigError, match=named):
        settings.load(file, {}, {})


def test_file_may_start_with_a_byte_order_mark(tmp_path):
    file = tmp_path / "node.toml"
    file.write_bytes(b'\xef\xbb\xbfname = "n1"\r\n')
    assert settings.load(file, {}, {}).name == "n1"


def test_missing_explicit_file_is_an_error(tmp_path):
    with pytest.raises(ConfigError, match="no such file"):
        settings.load(tmp_path / "none.toml", {}, {})


def test_folders_are_converted_to_paths():
    result = settings.load(None, {"EDGE_NODE_STATE": "/srv/x"}, {})
    assert result.state == Path("/srv/x")


def test_uplink_profile_sets_intervals_that_can_be_overridden():
    metered = settings.Settings(uplink="metered")
    assert metered.uplink_profile.keepalive > settings.Settings().uplink_profile.keepalive
    quick = settings.Settings(telemetry_every=1.0)
    assert quick.uplink_profile.telemetry_every == 1.0


def test_mesh_port_has_a_default_and_can_be_set(tmp_path):
    assert settings.load(None, {}, {}).mesh_port == 8445
    file = tmp_path / "node.toml"
    file.write_text("mesh_port = 9000\n")
    assert settings.load(file, {}, {}).mesh_port == 9000


def test_series_max_has_the_range_that_the_hub_accepts():
    for count in (DEFAULT_SERIES_MAX, HIGHEST_SERIES_MAX):
        assert settings.load(None, {"EDGE_NODE_SERIES_MAX": str(count)}, {}).series_max == count
    for count in (DEFAULT_SERIES_MAX - 1, HIGHEST_SERIES_MAX + 1):
        with pytest.raises(ConfigError, match="series_max"):
            settings.load(None, {"EDGE_NODE_SERIES_MAX": str(count)}, {})
