"""Resolution of a container's user and group."""

import io
import tarfile

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.errors import ConfigError, RuntimeFailure
from node.containers import user_ids
from node.containers.user_ids import UserIds

PASSWD = "root:x:0:0:root:/:/bin/sh\nweb:x:1234:2345::/:/bin/sh\n7:x:9:10::/:\nbroken\n"
GROUP = "root:x:0:\nmedia:x:44:web\nbroken\n"


@pytest.mark.parametrize(
    ("user", "expected"),
    [
        ("", UserIds(0, 0)),
        ("root", UserIds(0, 0)),
        ("web", UserIds(1234, 2345)),
        ("1234", UserIds(1234, 2345)),
        ("5000", UserIds(5000, 0)),
        ("web:media", UserIds(1234, 44)),
        ("web:7", UserIds(1234, 7)),
        ("5000:media", UserIds(5000, 44)),
        ("1:2", UserIds(1, 2)),
    ],
)
def test_resolves_users_as_podman_does(user, expected):
    assert user_ids.resolve_user_ids(user, PASSWD, GROUP) == expected


@pytest.mark.parametrize("user", ["nobody", "web:nogroup", "4294967295", "1:4294967295"])
def test_rejects_an_unknown_user(user):
    """A secret must not be given to the wrong user."""
    with pytest.raises(ConfigError, match="the owner of the secrets"):
        user_ids.resolve_user_ids(user, PASSWD, GROUP)


@pytest.mark.parametrize("user", ["", "0", "1:2"])
def test_numeric_user_needs_no_account_files(user):
    assert user_ids.is_numeric_user(user)
    assert user_ids.resolve_user_ids(user, "", "") == user_ids.resolve_user_ids(user, PASSWD, GROUP)


@given(st.text(max_size=20), st.text(max_size=200), st.text(max_size=200))
def test_arbitrary_account_files_give_valid_ids_or_an_error(user, passwd, group):
    try:
        result = user_ids.resolve_user_ids(user, passwd, group)
    except ConfigError:
        return
    assert 0 <= result.uid <= user_ids.MAX_UID
    assert 0 <= result.gid <= user_ids.MAX_UID


def test_extracts_the_file_from_an_archive():
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        member = tarfile.TarInfo("passwd")
        member.size = len(PASSWD)
        tar.addfile(member, io.BytesIO(PASSWD.encode()))
    assert user_ids.extract_single_file(archive.getvalue()) == PASSWD


def test_invalid_archive_is_a_temporary_failure():
    with pytest.raises(RuntimeFailure, match="cannot read a file"):
        user_ids.extract_single_file(b"half of something")
