"""Registries asked beside the command."""

import base64
import json
import threading

import pytest

from edge.ctl.registry.resolver import BackgroundTask, ImageResolver
from edge.errors import ManifestError, TemporaryError
from edge.registry.access import ANONYMOUS, RegistryAccess


def test_no_registry_holds_a_command_up_for_ever():
    """One that drips would do it for hours."""
    end = threading.Event()
    task = BackgroundTask(end.wait)
    with pytest.raises(TemporaryError, match="no answer in"):
        task.result(timeout=0.01)
    end.set()
    assert task.result()


def test_an_error_is_raised_where_the_answer_is_wanted():
    """A command that ends before never hears of it."""

    def fail():
        raise ManifestError("no such image")

    task = BackgroundTask(fail)
    task.join()
    with pytest.raises(ManifestError, match="no such image"):
        task.result()


def test_who_is_asked_without_tls(tmp_path):
    """This machine, and what the context names."""
    said = {"HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path)}
    desk = ImageResolver(tmp_path, ["plain.example:5000"], said)
    plain = ("localhost:5000", "127.0.0.1:5000", "[::1]:5000", "plain.example:5000")
    assert all(desk.local_access(each, "web").is_plain for each in plain)
    for each in ("plain.example", "127.0.0.2:5000", "10.0.0.1:5000"):
        assert desk.local_access(each, "web") == ANONYMOUS


def test_a_mirror_is_entered_with_its_own_login(tmp_path):
    """That of this machine; what the fleet knows of its TLS counts, too."""
    login = base64.b64encode(b"till:secret").decode()
    config = {"auths": {"cache.lan:5000": {"auth": login}}}
    (tmp_path / "config.json").write_text(json.dumps(config))
    said = {"HOME": str(tmp_path), "DOCKER_CONFIG": str(tmp_path)}
    said["XDG_RUNTIME_DIR"] = str(tmp_path)
    known = RegistryAccess(registry="cache.lan:5000/hub", is_plain=True)
    desk = ImageResolver(tmp_path, (), said, mirrored={"docker.io": known})
    found = desk.local_access("docker.io", "nginx")
    assert not found.has_login
    assert found.mirror.registry == "cache.lan:5000/hub"
    assert (found.mirror.username, found.mirror.is_plain) == ("till", True)
    assert desk.local_access("quay.io", "till") == ANONYMOUS
