"""Files and helpers of this machine."""

import json

import pytest

from edge.ctl.registry.logins import LocalLogins
from edge.registry.access import ANONYMOUS, RegistryAccess

HELPER = """#!/bin/sh
read -r server
echo "$server" >>"$HOME/asked"
[ "$server" = quay.io ] || { echo "credentials not found in native keychain"; exit 1; }
echo '{"ServerURL":"quay.io","Username":"me","Secret":"hidden"}'
"""


@pytest.fixture
def home(tmp_path):
    """A home with a helper on its PATH, and nothing else."""
    program = tmp_path / "docker-credential-vault"
    program.write_text(HELPER)
    program.chmod(0o755)
    return tmp_path


def logins(home, **content):
    """The logins of a home with this Docker file."""
    (home / "config.json").write_text(json.dumps(content))
    said = {"HOME": str(home), "DOCKER_CONFIG": str(home), "PATH": f"{home}:/usr/bin:/bin"}
    return LocalLogins({**said, "XDG_RUNTIME_DIR": str(home)})


def test_a_helper_is_asked_once(home):
    """It may ask a person to unlock something."""
    known = logins(home, credsStore="vault")
    for repository in ("a", "b"):
        assert known.find("quay.io", repository) == RegistryAccess(username="me", password="hidden")
    assert (home / "asked").read_text() == "quay.io\n"


def test_a_helper_may_know_nothing(home):
    """Then the image is asked for as anybody does."""
    assert logins(home, credsStore="vault").find("ghcr.io", "a") == ANONYMOUS


def test_a_helper_that_is_missing_is_named(home, capsys):
    """A public image needs none, and many a file names one that is gone."""
    found = logins(home, credHelpers={"quay.io": "nope"}).find("quay.io", "a")
    assert found == ANONYMOUS
    assert "docker-credential-nope" in capsys.readouterr().err


def test_a_damaged_file_is_named_and_the_next_one_counts(home, capsys):
    """It is somebody else's file."""
    (home / "containers").mkdir()
    (home / "containers/auth.json").write_text("{")
    known = logins(home, auths={"quay.io": {"username": "me", "password": "x"}})
    assert known.find("quay.io", "a").username == "me"
    assert "containers/auth.json" in capsys.readouterr().err


def test_a_machine_without_logins(tmp_path):
    """Most have none."""
    said = {"HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path)}
    assert LocalLogins(said).find("quay.io", "a") == ANONYMOUS


def test_a_registrys_own_authority_is_where_podman_has_it(tmp_path):
    """In a folder that is called as the registry."""
    folder = tmp_path / ".config/containers/certs.d/quay.io:5000"
    folder.mkdir(parents=True)
    (folder / "ca.crt").write_text("PEM")
    said = {"HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path)}
    assert LocalLogins(said).find("quay.io:5000", "a") == RegistryAccess(ca="PEM")
    assert LocalLogins(said).find("quay.io", "a") == ANONYMOUS
