"""The folders that are mounted for secrets, and their host paths."""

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
TARGETS = st.lists(WORDS.map(lambda command: "/" + "/".join(command)), max_size=5)


def test_secrets_in_one_folder_share_a_mount():
    targets = ["/run/secrets/a", "/run/secrets/b"]
    assert secret_mounts.secret_folders(targets) == ("/run/secrets",)


def test_nested_folder_is_part_of_the_outer_mount():
    """A read-only mount cannot contain a new mount point."""
    targets = ["/run/secrets/a", "/run/secrets/db/b", "/etc/keys/c"]
    assert secret_mounts.secret_folders(targets) == ("/etc/keys", "/run/secrets")


def test_host_paths_mirror_the_mounted_folder():
    paths = secret_mounts.host_file_paths("/v", "c1", ["/run/secrets/db/b", "/run/secrets/a"])
    assert paths == {
        "/run/secrets/db/b": "/v/c1/run_secrets/db/b",
        "/run/secrets/a": "/v/c1/run_secrets/a",
    }


@pytest.mark.parametrize(
    "target", ["token", "", "/", "/run/../token", "/run//token", "/run/secrets/", "/a/."]
)
def test_rejects_a_target_that_is_not_an_absolute_file_path(target):
    with pytest.raises(ConfigError, match="/run/secrets/token"):
        secret_mounts.secret_folders([target])


@given(TARGETS)
def test_every_file_is_below_exactly_one_mounted_folder(targets):
    mounted = secret_mounts.secret_folders(targets)
    for target in targets:
        assert sum(target.startswith(f"{folder}/") for folder in mounted) == 1


@given(TARGETS, TARGETS)
def test_no_two_folders_share_a_host_path(one, other):
    mounted = {*secret_mounts.secret_folders(one), *secret_mounts.secret_folders(other)}
    paths = {secret_mounts.host_folder("/v", "c", folder) for folder in mounted}
    assert len(paths) == len(mounted)


def test_secret_variable_is_exported_from_a_file_by_a_shell():
    targets = ["$B", "/run/secrets/a", "$A"]
    assert secret_mounts.secret_folders(targets) == ("/run/secrets", "/run/tutti-secrets")
    paths = secret_mounts.host_file_paths("/v", "c", ["$A"])
    assert paths == {"$A": "/v/c/run_tutti-secrets/A"}
    shell, _, script, _, *program = secret_mounts.wrap_command_with_secret_env(
        targets, ["run", "a b"]
    )
    assert (shell, program) == ("/bin/sh", ["run", "a b"])
    assert script.endswith('&& export B && exec "$@"')


def test_command_without_variables_is_not_wrapped():
    assert secret_mounts.wrap_command_with_secret_env(["/run/secrets/a"], ("run",)) == ["run"]


def test_secret_in_the_root_folder_has_its_own_host_folder():
    """It must not be taken for the vault's own files, or for another folder."""
    paths = secret_mounts.host_file_paths("/v", "c", ["/_digest", "/app/x"])
    assert paths == {"/_digest": "/v/c/_root/_digest", "/app/x": "/v/c/app/x"}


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
def test_folder_is_mounted_only_where_it_hides_nothing(secrets, expected):
    """The image has /app, /tls has a plain file, and /data is a volume."""
    volumes = (Volume(source="data", target="/data"),)
    workload = builders.workload("web", secrets=secrets, volumes=volumes)
    assert secret_mounts.folders_needing_file_mounts(workload, {"/app"}, ["/tls/cert"]) == expected


@pytest.mark.parametrize(
    ("environment", "has_shell", "expected"),
    [
        (["PATH"], True, False),
        (["PATH"], False, True),
        (["discovery.type"], True, True),
        (["discovery.type", "LD_PRELOAD"], True, False),
    ],
)
def test_device_shell_is_used_only_if_the_images_shell_is_insufficient(
    environment, has_shell, expected
):
    assert secret_mounts.needs_host_shell_for_env(environment, has_shell=has_shell) is expected
