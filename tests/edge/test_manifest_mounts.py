"""Validation of volumes, tmpfs mounts and secret files."""

import pytest

from edge import manifest
from edge.errors import ManifestError
from edge.model import Workload

GUEST = 'resources = { memory = "512MiB" }\ndisk = "h:1/disk:1"'


def workload(fields: str) -> Workload:
    """Return the workload with these lines."""
    image = "" if GUEST in fields else 'image = "h:1/app:1"'
    text = f'name = "app"\n[workload.app]\n{image}\n{fields}\n'
    return manifest.parse(text).workloads[0].template


def refusal(fields: str) -> ManifestError:
    """Return the error of a workload with these lines."""
    with pytest.raises(ManifestError, match="cannot ") as caught:
        workload(fields)
    return caught.value


@pytest.mark.parametrize(
    ("fields", "advice"),
    [
        ('tmpfs = ["/dev/shm"]', "write `shm_size`"),
        ('tmpfs = ["/proc/x"]', "the kernel's own files"),
        ('tmpfs = ["/data"]\nvolumes = ["data:/data"]', "two things at /data"),
        ('tmpfs = ["/a", "/a:exec"]', "two things at /a"),
    ],
)
def test_rejects_a_tmpfs_at_a_used_or_reserved_path(fields: str, advice: str) -> None:
    assert advice in refusal(fields).problem


def test_secrets_may_share_a_folder() -> None:
    files = {"a": "/run/secrets/a", "b": "/run/secrets/b"}
    text = 'secrets = { a = "/run/secrets/a", b = "/run/secrets/b" }'
    assert workload(text).secrets == files


@pytest.mark.parametrize("file", ["/token", "/etc/token", "/run/token", "/proc/1/x"])
def test_rejects_a_guest_secret_in_a_system_folder(file: str) -> None:
    """The whole folder is replaced, so the guest would lose /etc."""
    error = refusal(f'secrets = {{ token = "{file}" }}\n{GUEST}')
    assert "would hide a system folder" in error.problem
    assert (error.path, error.line) == ("workload.app.secrets.token", 4)


@pytest.mark.parametrize("file", ["token", "/run/secrets/", "/run/../x/y", ""])
def test_secret_needs_an_absolute_path(file: str) -> None:
    assert "whole path" in refusal(f'secrets = {{ token = "{file}" }}').problem


def test_rejects_two_secrets_in_one_file() -> None:
    error = refusal('secrets = { a = "/run/s/x", b = "/run/s/x" }')
    assert "two secrets" in error.problem


@pytest.mark.parametrize(("a", "b"), [("/s/x", "/s/in/y"), ("/s/in/y", "/s/x")])
def test_rejects_nested_secret_folders_for_a_guest(a: str, b: str) -> None:
    """The inner one could not be mounted into a read-only outer one."""
    error = refusal(f'secrets = {{ a = "{a}", b = "{b}" }}\n{GUEST}')
    assert "use one folder" in error.problem


NEIGHBOURS = """
volumes = ["v:/data"]
files = { "/tls/cert.pem" = "cert.pem" }
secrets = { other = "/s/x", token = "%s" }
"""


@pytest.mark.parametrize("file", ["/.env", "/etc/token", "/tls/key.pem", "/data/token", "/s/in/y"])
def test_container_secret_may_share_its_folder(file: str) -> None:
    """The device mounts the file alone."""
    assert workload(NEIGHBOURS % file).secrets["token"] == file


@pytest.mark.parametrize(
    "file", ["/etc", "/etc/hosts", "/proc/1/x", "/data", "/tls/cert.pem", "/s/x/y", "/s"]
)
def test_rejects_a_secret_at_a_used_path(file: str) -> None:
    assert file in refusal(NEIGHBOURS % file).problem


def test_rejects_two_volumes_at_one_path() -> None:
    error = refusal('volumes = [\n  "a:/data",\n  "b:/data",\n]')
    assert (error.path, error.line) == ("workload.app.volumes[1]", 6)


@pytest.mark.parametrize("target", ["/proc", "/sys/fs", "/dev"])
def test_rejects_a_mount_over_kernel_folders(target: str) -> None:
    assert "the kernel's own files" in refusal(f'volumes = ["v:{target}"]').problem


def test_rejects_an_invalid_secret_name() -> None:
    assert "a name is" in refusal('secrets = { Token = "/run/s/t" }').problem


def test_secret_may_be_a_variable() -> None:
    text = 'secrets = { pw = "$PW", key = "/run/s/key" }\nfiles = { "/x" = "x" }'
    assert workload(text).secrets == {"pw": "$PW", "key": "/run/s/key"}


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ('secrets = { pw = "$1" }', "write a variable such as"),
        ('secrets = { pw = "$A-B" }', "write a variable such as"),
        ('secrets = { a = "$A", b = "$A" }', "two secrets in $A"),
        ('secrets = { a = "$A" }\nenv = { A = "1" }', "take it out of `env`"),
        ('secrets = { a = "$EDGE_NODE" }', "it has another value"),
    ],
)
def test_rejects_an_invalid_or_conflicting_secret_variable(fields: str, problem: str) -> None:
    assert problem in refusal(fields).problem


@pytest.mark.parametrize("folder", ["/run", "/var/run"])
@pytest.mark.parametrize(
    "fields",
    [
        "",
        'init = false\nsecrets = { a = "/run/secrets/a" }',
        'init = false\nsecrets = { a = "$TOKEN" }',
        "init = false\nrun = {}",
    ],
)
def test_rejects_a_read_only_run_folder_that_needs_mount_points(folder: str, fields: str) -> None:
    assert f"{folder}/dbus" in refusal(f'volumes = ["/run:{folder}:ro"]\n{fields}').problem


@pytest.mark.parametrize(
    "fields",
    [
        'volumes = ["sockets:/run"]',
        'volumes = ["/run/dbus:/run/dbus:ro"]',
        'volumes = ["/run:/var/run:ro"]\ninit = false\nsecrets = { a = "/etc/app/token" }',
    ],
)
def test_accepts_a_run_folder_that_podman_can_use(fields: str) -> None:
    assert workload(fields).volumes
