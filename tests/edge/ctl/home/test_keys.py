"""Key files: what is private in them, and who gets it back."""

import os
import stat
import subprocess
import sys

import msgspec
import pytest

from edge import sealing
from edge.ctl.home import keys
from edge.errors import ConfigError, KeyMissing, StoreError

PASSPHRASE = "correct horse"


CHEAP = 1024 * 1024  # bytes for a guess
FILE = "EDGE_PASSPHRASE_FILE"
ALONE = """
import sys
from pathlib import Path
from edge.ctl.fleet.fleet import UNLOCKED
from edge.ctl.home import keys
from edge.errors import ConfigError

path = Path(sys.argv[1])
for ask in (
    lambda: keys.unlock(path),
    lambda: keys.unlock(path, UNLOCKED),
    lambda: keys.new_passphrase("the key"),
):
    try:
        ask()
    except ConfigError as error:
        print(error)
"""


@pytest.fixture(scope="module")
def locked():
    """A locked operator key that opens at once."""
    return keys.generate("operator", "anna", PASSPHRASE, memory=CHEAP)


def written(path, key):
    """Return the file a key was written to."""
    keys.write(path / "operator.key", key)
    return path / "operator.key"


def test_a_locked_key_opens_with_its_passphrase(locked):
    """The seeds inside make the public keys outside."""
    found = keys.from_seeds("anna", keys.decrypt_seeds(locked, PASSPHRASE))
    assert (found.public, found.seal) == (locked.public, locked.seal)


@pytest.mark.slow
def test_a_guess_is_dear():
    """A quarter of a gibibyte and more than half a second, unless said otherwise."""
    dear = keys.generate("operator", "anna", PASSPHRASE)
    assert (dear.operations, dear.memory) == (3, 256 * 1024 * 1024)
    assert len(keys.decrypt_seeds(dear, PASSPHRASE)) == 64


def test_a_wrong_passphrase_opens_nothing(locked):
    """And the message does not say how wrong it was."""
    with pytest.raises(ConfigError, match="wrong passphrase, or the file is damaged"):
        keys.decrypt_seeds(locked, "correct hors")


def test_a_changed_file_opens_nothing(locked):
    """The box is authenticated."""
    other = "B" if locked.body[0] == "A" else "A"
    bent = msgspec.structs.replace(locked, body=other + locked.body[1:])
    with pytest.raises(ConfigError, match="cannot unlock"):
        keys.decrypt_seeds(bent, PASSPHRASE)


def test_a_file_with_another_public_key_is_refused(locked):
    """The agent and root would be asked about the wrong key."""
    other = sealing.SigningKey(b"x" * 32).public
    with pytest.raises(ConfigError, match="damaged"):
        keys.decrypt_seeds(msgspec.structs.replace(locked, public=other), PASSPHRASE)


def test_no_private_byte_is_in_a_locked_file(locked):
    """Whoever copies the file has to guess the passphrase."""
    body = keys.decrypt_seeds(locked, PASSPHRASE)
    content = msgspec.json.encode(locked)
    assert sealing.to_text(body[:32])[:20].encode() not in content


def test_a_plain_key_needs_no_passphrase(tmp_path):
    """`--no-passphrase`, for labs and machines without people."""
    path = written(tmp_path, keys.generate("operator", "anna", None))
    assert keys.unlock_operator(path)[0].name == "anna"


def test_the_passphrase_may_come_from_a_file(monkeypatch, tmp_path, locked):
    """For scripts; the trailing newline of an editor does not count."""
    (tmp_path / "phrase").write_text(PASSPHRASE + "\n")
    monkeypatch.setenv("EDGE_PASSPHRASE_FILE", str(tmp_path / "phrase"))
    assert keys.unlock_operator(written(tmp_path, locked))[0].public == locked.public


def test_a_short_passphrase_is_refused(monkeypatch, tmp_path):
    """Guessing eight characters takes longer than anyone has."""
    (tmp_path / "phrase").write_text("seven77")
    monkeypatch.setenv("EDGE_PASSPHRASE_FILE", str(tmp_path / "phrase"))
    with pytest.raises(ConfigError, match="7 characters: at least 8"):
        keys.new_passphrase("the key")


def test_a_passphrase_file_that_is_not_there_is_said(monkeypatch, tmp_path, locked):
    """An empty passphrase must not be tried instead."""
    monkeypatch.setenv("EDGE_PASSPHRASE_FILE", str(tmp_path / "none"))
    with pytest.raises(ConfigError, match="there is no"):
        keys.unlock_operator(written(tmp_path, locked))


def test_who_has_no_terminal_is_told_what_helps(tmp_path, locked):
    """`edgectl key unlock` must not advise itself, nor anybody to unlock a new key."""
    done = subprocess.run(
        [sys.executable, "-c", ALONE, written(tmp_path, locked)],
        env=os.environ | {"EDGE_PASSPHRASE_FILE": ""},
        start_new_session=True,
        capture_output=True,
        text=True,
        check=True,
    )
    unlock, before, new = done.stdout.splitlines()
    assert unlock.endswith(f"no terminal; set {FILE} to a file that contains it")
    assert before.endswith("contains it, or run `edgectl key unlock` at a terminal first")
    assert new.endswith("contains it, or create an unencrypted key with --no-passphrase")


def test_a_key_file_is_for_its_owner_alone(tmp_path):
    """0600 when written, and refused when somebody made it wider."""
    path = written(tmp_path, keys.generate("operator", "anna", None))
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    path.chmod(0o640)
    with pytest.raises(ConfigError, match="others on this machine may read it"):
        keys.read(path)


def test_the_root_key_is_not_an_operator(tmp_path):
    """It never gets near the agent."""
    path = written(tmp_path, keys.generate("root", "shop", None))
    with pytest.raises(ConfigError, match="it is the root key, not operator"):
        keys.unlock_operator(path)
    assert keys.unlock_root(path).public == keys.read(path).public


@pytest.mark.parametrize(
    "content", [b"", b"{}", b'{"kind":"operator","name":"a","memory":9e99}', b"[" * 99]
)
def test_a_damaged_key_file_is_said_to_be(tmp_path, content):
    """A bent file must not ask for all the memory there is."""
    path = tmp_path / "operator.key"
    path.write_bytes(content)
    path.chmod(0o600)
    with pytest.raises(StoreError, match="restore it from its backup"):
        keys.read(path)


def test_a_key_that_is_not_there_is_said(tmp_path):
    """Operators work on several machines."""
    with pytest.raises(ConfigError, match="there is no key at"):
        keys.read(tmp_path / "operator.key")


@pytest.mark.parametrize(
    ("find", "advice"),
    [(keys.unlock_operator, "edgectl key make"), (keys.unlock_root, "--root-key")],
)
def test_who_has_no_key_is_told_what_helps(tmp_path, find, advice):
    """It is a matter of who may sign (exit code 4), not of a broken set-up."""
    with pytest.raises(KeyMissing, match=advice):
        find(tmp_path / "a.key")
