"""The payload is the same whoever builds, and holds nothing nobody asked for."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from edge.image.content import payload as payloads
from edge.image.content.parts import BuildOptions
from edge.install import apparmor

SOURCE = Path(__file__).parents[4]
OURS = SOURCE / "firmware-images"
WRITABLE = ("/dev", "/run", "/tmp", "/var")
"""Where a device with a read-only root makes folders itself."""
PLACES = {
    "CacheDirectory": "/var/cache",
    "ConfigurationDirectory": "/etc",
    "LogsDirectory": "/var/log",
    "RuntimeDirectory": "/run",
    "StateDirectory": "/var/lib",
    "BindPaths": "",
    "ReadWritePaths": "",
    "WorkingDirectory": "",
}
"""Settings that keep a unit from starting where the folder cannot be had, and where
systemd looks for it; "" for settings that name the whole path."""


def test_an_epoch_that_is_set_counts(monkeypatch):
    """As reproducible-builds.org defines the variable."""
    monkeypatch.setenv("SOURCE_DATE_EPOCH", "1234567890")
    assert payloads.source_date_epoch(OURS / "common") == 1234567890


def test_without_history_the_epoch_is_fixed(tmp_path, monkeypatch):
    """An unpacked archive builds the same twice as well."""
    monkeypatch.delenv("SOURCE_DATE_EPOCH", raising=False)
    assert payloads.source_date_epoch(tmp_path) == payloads.FALLBACK_EPOCH


@pytest.fixture
def payload(tmp_path: Path) -> Path:
    """Return a payload with what only SSH needs."""
    (tmp_path / "etc" / "ssh" / "sshd_config.d").mkdir(parents=True)
    units = tmp_path / payloads.UNIT_DIR
    units.mkdir(parents=True)
    (units / "tutti-ssh-keys.service").touch()
    return tmp_path


def test_without_a_key_nothing_of_ssh_is_there(payload):
    """No server, no settings of one."""
    payloads.configure_ssh(payload, BuildOptions())
    assert not (payload / "etc" / "ssh").exists()
    assert not (payload / payloads.UNIT_DIR / "tutti-ssh-keys.service").exists()


def test_a_key_is_where_the_server_looks(payload):
    """`AuthorizedKeysFile` of the tree."""
    payloads.configure_ssh(payload, BuildOptions(ssh_key="ssh-ed25519 AAAA me"))
    tree = OURS / "common" / "tree" / "etc" / "ssh" / "sshd_config.d" / "tutti.conf"
    assert "/etc/tutti/authorized_keys" in tree.read_text()
    keys = payload / "etc" / "tutti" / "authorized_keys"
    assert keys.read_text() == "ssh-ed25519 AAAA me\n"


def test_a_read_only_root_has_the_folders_of_every_unit(tmp_path):
    """One that lacks a folder has a unit that never starts, on every device."""
    root = tmp_path / "root"
    payloads.copy_system_files(SOURCE, OURS / "common", root)
    units = [path for path in (root / payloads.UNIT_DIR).rglob("*") if path.is_file()]
    wanted = {(unit.name, each) for unit in units for each in folders(unit)}
    assert ("edge-node.service", "/etc/tutti") in wanted
    fixed = {each for each in wanted if not each[1].startswith(WRITABLE)}
    assert {each for each in fixed if not (root / each[1][1:]).is_dir()} == set()


def test_an_image_has_the_apparmor_rules(tmp_path):
    """Its /etc is read-only, and `edge-node install` never runs there."""
    payloads.copy_system_files(SOURCE, OURS / "common", tmp_path / "root")
    rules = tmp_path / "root" / apparmor.RULES_FILE.path[1:]
    assert rules.read_text() == apparmor.RULES_FILE.text


def folders(unit: Path) -> Iterator[str]:
    """Give the folders without which a unit does not start."""
    for line in unit.read_text().splitlines():
        setting, _, value = line.partition("=")
        if setting in PLACES:
            for name in value.split():
                if not name.startswith("-"):  # content without it
                    yield f"{PLACES[setting]}/{name}".replace("//", "/")


def test_the_payload_is_the_same_whoever_builds(tmp_path):
    """Modes and times of a clone depend on umask and clock."""
    (tmp_path / "sub").mkdir(mode=0o700)
    (tmp_path / "sub" / "script").write_text("")
    (tmp_path / "sub" / "script").chmod(0o700)
    (tmp_path / "text").write_text("")
    (tmp_path / "text").chmod(0o600)
    payloads.normalise_metadata(tmp_path, 1000)
    seen = {p.name: (p.stat().st_mode & 0o777, p.stat().st_mtime) for p in tmp_path.rglob("*")}
    assert seen == {"sub": (0o755, 1000), "script": (0o755, 1000), "text": (0o644, 1000)}
