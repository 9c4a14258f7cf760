"""What is mounted where: no two things in one place, nothing hidden by surprise."""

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
def test_a_folder_in_memory_has_a_place_of_its_own(fields: str, advice: str) -> None:
    """Nor is one of the kernel's covered."""
    assert advice in refusal(fields).problem


def test_secrets_share_a_folder() -> None:
    """Several secrets in one folder are the usual case."""
    files = {"a": "/run/secrets/a", "b": "/run/secrets/b"}
    text = 'secrets = { a = "/run/secrets/a", b = "/run/secrets/b" }'
    assert workload(text).secrets == files


@pytest.mark.parametrize("file", ["/token", "/etc/token", "/run/token", "/proc/1/x"])
def test_a_guests_secret_in_a_system_folder_is_refused(file: str) -> None:
    """Its folder is replaced: the guest would lose /etc."""
    error = refusal(f'secrets = {{ token = "{file}" }}\n{GUEST}')
    assert "that would hide it" in error.problem
    assert (error.path, error.line) == ("workload.app.secrets.token", 4)


@pytest.mark.parametrize("file", ["token", "/run/secrets/", "/run/../x/y", ""])
def test_a_secret_needs_a_whole_path(file: str) -> None:
    """Relative to what, nobody could say."""
    assert "whole path" in refusal(f'secrets = {{ token = "{file}" }}').problem


def test_two_secrets_in_one_file_are_refused() -> None:
    """One of them would be lost."""
    error = refusal('secrets = { a = "/run/s/x", b = "/run/s/x" }')
    assert "two secrets" in error.problem


@pytest.mark.parametrize(("a", "b"), [("/s/x", "/s/in/y"), ("/s/in/y", "/s/x")])
def test_folders_of_a_guests_secrets_are_not_nested(a: str, b: str) -> None:
    """The inner one could not be mounted into a read-only outer one."""
    error = refusal(f'secrets = {{ a = "{a}", b = "{b}" }}\n{GUEST}')
    assert "use one folder for both" in error.problem


NEIGHBOURS = """
volumes = ["v:/data"]
files = { "/tls/cert.pem" = "cert.pem" }
secrets = { other = "/s/x", token = "%s" }
"""


@pytest.mark.parametrize("file", ["/.env", "/etc/token", "/tls/key.pem", "/data/token", "/s/in/y"])
def test_a_containers_secret_may_share_its_folder(file: str) -> None:
    """The device mounts the file alone."""
    assert workload(NEIGHBOURS % file).secrets["token"] == file


@pytest.mark.parametrize(
    "file", ["/etc", "/etc/hosts", "/proc/1/x", "/data", "/tls/cert.pem", "/s/x/y", "/s"]
)
def test_a_secret_does_not_take_a_path_that_is_in_use(file: str) -> None:
    """One of the two would be lost, or the container could not start."""
    assert file in refusal(NEIGHBOURS % file).problem


def test_two_volumes_at_one_place_are_refused() -> None:
    """With the line of the second."""
    error = refusal('volumes = [\n  "a:/data",\n  "b:/data",\n]')
    assert (error.path, error.line) == ("workload.app.volumes[1]", 6)


@pytest.mark.parametrize("target", ["/proc", "/sys/fs", "/dev"])
def test_nothing_is_mounted_over_the_kernels_files(target: str) -> None:
    """The container could not start, on every device."""
    assert "the kernel's own files" in refusal(f'volumes = ["v:{target}"]').problem


def test_a_secrets_name_is_a_name() -> None:
    """It is part of a document's name."""
    assert "a name is" in refusal('secrets = { Token = "/run/s/t" }').problem


def test_a_secret_may_be_a_variable() -> None:
    """For programs that read no file; a folder of files is no matter then."""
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
def test_a_variable_has_one_value(fields: str, problem: str) -> None:
    """And a name that a shell can set."""
    assert problem in refusal(fields).problem
