"""Host name and network configuration at boot, with any card or none."""

import json
from pathlib import Path

import pytest

from node import settings
from node.boot import firstboot, network_config


@pytest.fixture
def root(tmp_path):
    """Return a device's root with an empty card."""
    (tmp_path / firstboot.CONFIG_PARTITION_DIR).mkdir(parents=True)
    return tmp_path


def card_problem(root):
    """Return the problem with the card that the console would show."""
    return json.loads((root / firstboot.CONFIG_STATUS_FILE).read_text())["problem"]


def test_empty_card_gives_a_default_hostname(root):
    name = firstboot.write_boot_config(root, Path.is_dir)
    assert firstboot.HOSTNAME_PATTERN.fullmatch(name)
    loaded = settings.load(root / "run" / network_config.NODE_SETTINGS_FILE, {}, {})
    assert loaded.name == name
    assert loaded.proxy_file == Path("/", firstboot.CONFIG_PARTITION_DIR, "proxy.toml")
    assert card_problem(root) == ""


def test_applies_the_cards_network_settings(root):
    card = root / firstboot.CONFIG_PARTITION_DIR / "network.toml"
    card.write_text('hostname = "till-7"\nntp = ["10.0.0.1"]\n')
    assert firstboot.write_boot_config(root, Path.is_dir) == "till-7"
    assert (root / "run" / network_config.TIMESYNCD_FILE).exists()


def test_a_trial_replaces_the_cards_settings_until_its_file_is_removed(root):
    (root / firstboot.CONFIG_PARTITION_DIR / "network.toml").write_text('ntp = ["10.0.0.1"]\n')
    trial = root / settings.Settings().run.relative_to("/") / settings.NETWORK_TRIAL_FILE
    trial.parent.mkdir()
    trial.write_text('[ethernet]\naddress = "10.0.0.9/24"\n[[wifi]]\nssid = "shop"\n')

    def written() -> set[str]:
        firstboot.write_boot_config(root, Path.is_dir)
        return {each for each in network_config.OPTIONAL_FILES if (root / "run" / each).exists()}

    assert written() == {network_config.ETHERNET_FILE, network_config.WIFI_FILE}
    trial.unlink()
    assert written() == {network_config.TIMESYNCD_FILE}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_accepts_a_byte_order_mark_and_crlf(root, encoding):
    card = root / firstboot.CONFIG_PARTITION_DIR / "network.toml"
    card.write_bytes('hostname = "till-7"\r\n'.encode(encoding))
    assert firstboot.write_boot_config(root, Path.is_dir) == "till-7"
    assert card_problem(root) == ""


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (b"hostname = ", "damaged"),
        (b"\n# \xfcber", "cannot read network.toml: it is not UTF-8 text in line 2"),
        (b"colour = 1", "unknown field"),
        (b"#" * 100_000, "larger than"),
    ],
)
def test_invalid_network_file_is_reported_and_ignored(root, content, problem):
    (root / firstboot.CONFIG_PARTITION_DIR / "network.toml").write_bytes(content)
    name = firstboot.write_boot_config(root, Path.is_dir)
    assert firstboot.HOSTNAME_PATTERN.fullmatch(name)
    assert problem in card_problem(root)
    assert (root / "run" / network_config.REGISTRIES_FILE).read_text() == ""


def test_reports_a_missing_card(tmp_path):
    (tmp_path / firstboot.CONFIG_PARTITION_DIR).mkdir(parents=True)
    firstboot.write_boot_config(tmp_path)  # nothing is mounted on the folder
    assert card_problem(tmp_path) == firstboot.NO_CONFIG_PARTITION_MESSAGE


def test_io_error_on_the_card_does_not_stop_the_boot(root):

    def raise_io_error(_):
        raise OSError(5, "Input/output error")

    assert firstboot.HOSTNAME_PATTERN.fullmatch(firstboot.write_boot_config(root, raise_io_error))
    assert card_problem(root) == firstboot.NO_CONFIG_PARTITION_MESSAGE


def test_hostname_is_derived_from_the_hardware_and_saved(root):
    """A network card that is detected late or replaced must not rename the device."""
    serial = root / "sys/class/dmi/id/product_serial"
    serial.parent.mkdir(parents=True)
    serial.write_text("G6BN\n")
    name = firstboot.default_hostname(root)
    (root / firstboot.HOSTNAME_FILE).unlink()
    assert firstboot.default_hostname(root) == name
    serial.write_text("other\n")
    assert firstboot.default_hostname(root) == name


def test_devices_without_a_serial_get_distinct_saved_hostnames(root, tmp_path_factory):
    other = tmp_path_factory.mktemp("other")
    assert firstboot.default_hostname(root) != firstboot.default_hostname(other)
    assert firstboot.default_hostname(root) == firstboot.default_hostname(root)


def test_replaces_a_damaged_saved_hostname(root):
    """The name is written into a settings file."""
    path = root / firstboot.HOSTNAME_FILE
    path.parent.mkdir(parents=True)
    path.write_text('x"\nhub = "https://evil')
    assert firstboot.HOSTNAME_PATTERN.fullmatch(firstboot.default_hostname(root))


def test_only_root_can_read_the_wifi_file(root):
    card = root / firstboot.CONFIG_PARTITION_DIR / "network.toml"
    card.write_text('[[wifi]]\nssid = "shop"\npassword = "correct horse"\n')
    firstboot.write_boot_config(root, Path.is_dir)
    assert (root / "run" / network_config.WIFI_FILE).stat().st_mode & 0o777 == 0o600
    assert (root / "run" / network_config.NODE_SETTINGS_FILE).stat().st_mode & 0o777 == 0o644


@pytest.mark.parametrize("name", ["network.toml", "proxy.toml", "join.toml"])
def test_reports_a_file_that_notepad_has_renamed(root, name):
    (root / firstboot.CONFIG_PARTITION_DIR / f"{name}.txt").write_text('hostname = "till-7"')
    firstboot.write_boot_config(root, Path.is_dir)
    assert f"rename it to {name}" in card_problem(root)
