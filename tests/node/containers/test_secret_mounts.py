"""Which folders are mounted for secrets, and where their files lie."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.errors import ConfigError
from edge.model import Volume
from node.containers import secret_mounts
from tests.support import builders

WORDS = st.lists(
    st.text("ab_.-", min_size=1, max_size=4).filter(lambda w: w not in {".", ".."}),
    min_size=2,
    max_size=4,
)
TARGETS = st.lists(WORDS.map(lambda words: "/" + "/".join(words)), max_size=5)


def test_secrets_of_one_folder_share_a_mount():
    """The usual /run/secrets."""
    targets = ["/run/secrets/a", "/run/secrets/b"]
    assert secret_mounts.secret_folders(targets) == ("/run/secrets",)


def test_a_folder_inside_a_mounted_one_is_part_of_it():
    """A read-only mount has no place to mount into."""
    targets = ["/run/secrets/a", "/run/secrets/db/b", "/etc/keys/c"]
    assert secret_mounts.secret_folders(targets) == ("/etc/keys", "/run/secrets")


def test_a_file_lies_where_its_mount_shows_it():
    """Below its container's own folder."""
    places = secret_mounts.host_file_paths("/v", "c1", ["/run/secrets/db/b", "/run/secrets/a"])
    assert places == {
        "/run/secrets/db/b": "/v/c1/run_secrets/db/b",
        "/run/secrets/a": "/v/c1/run_secrets/a",
    }


@pytest.mark.parametrize(
    "target", ["token", "", "/", "/run/../token", "/run//token", "/run/secrets/", "/a/."]
)
def test_a_target_that_is_no_file_in_a_folder_is_refused(target):
    """With an example of one that is."""
    with pytest.raises(ConfigError, match="/run/secrets/token"):
        secret_mounts.secret_folders([target])


@given(TARGETS)
def test_every_file_lies_below_exactly_one_mounted_folder(targets):
    """So that the container sees each, once."""
    mounted = secret_mounts.secret_folders(targets)
    for target in targets:
        assert sum(target.startswith(f"{folder}/") for folder in mounted) == 1


@given(TARGETS, TARGETS)
def test_no_two_folders_share_a_place(one, other):
    """One container's mounts do not leak into each other."""
    mounted = {*secret_mounts.secret_folders(one), *secret_mounts.secret_folders(other)}
    places = {secret_mounts.host_folder("/v", "c", folder) for folder in mounted}
    assert len(places) == len(mounted)


def test_a_variable_is_a_file_that_a_shell_reads():
    """The words of the program stay as they are."""
    targets = ["$B", "/run/secrets/a", "$A"]
    assert secret_mounts.secret_folders(targets) == ("/run/secrets", "/run/tutti-secrets")
    places = secret_mounts.host_file_paths("/v", "c", ["$A"])
    assert places == {"$A": "/v/c/run_tutti-secrets/A"}
    shell, _, script, _, *program = secret_mounts.wrap_command(targets, ["run", "a b"])
    assert (shell, program) == ("/bin/sh", ["run", "a b"])
    assert script.endswith('&& export B && exec "$@"')


def test_without_a_variable_no_shell_is_needed():
    """Most images of one program have none."""
    assert secret_mounts.wrap_command(["/run/secrets/a"], ("run",)) == ["run"]


def test_a_file_in_the_root_folder_has_a_place_of_its_own():
    """It must not be taken for the vault's own files, or for another folder."""
    places = secret_mounts.host_file_paths("/v", "c", ["/_digest", "/app/x"])
    assert places == {"/_digest": "/v/c/_root/_digest", "/app/x": "/v/c/app/x"}


@pytest.mark.parametrize(
    ("secrets", "expected"),
    [
        ({"a": "/run/secrets/a", "b": "/new/b", "c": "$C"}, set()),
        ({"a": "/app/.env"}, {"/app"}),
        ({"a": "/.env", "b": "/etc/b", "c": "/etc/ssl/c"}, {"/", "/etc"}),
        ({"a": "/tls/key"}, {"/tls"}),
        ({"a": "/data/keys/a"}, {"/data/keys"}),
        ({"readable-a": "/new/a"}, {"/new"}),
    ],
)
def test_a_folder_is_mounted_only_where_it_hides_nothing(secrets, expected):
    """The image has /app, /tls has a plain file, and /data is a volume."""
    volumes = (Volume(source="data", target="/data"),)
    workload = builders.workload("web", secrets=secrets, volumes=volumes)
    assert secret_mounts.unmountable_folders(workload, {"/app"}, ["/tls/cert"]) == expected


@pytest.mark.parametrize(
    ("environment", "has_shell", "expected"),
    [
        (["PATH"], True, False),
        (["PATH"], False, True),
        (["discovery.type"], True, True),
        (["discovery.type", "LD_PRELOAD"], True, False),
    ],
)
def test_the_images_shell_is_used_where_it_is_enough(environment, has_shell, expected):
    """Containers that work with their own shell do not get another one."""
    assert secret_mounts.needs_device_shell(environment, has_shell=has_shell) is expected
