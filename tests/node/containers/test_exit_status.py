"""Descriptions of container exits."""

from node.containers import exit_status

INIT = {"Path": "/run/podman-init", "Args": ["--", "/no/such", "-v"]}
LIMITED = {"Path": "/app", "HostConfig": {"Memory": 32 * 1024 * 1024}}
# Raw log output, in which each frame has an eight-byte header.
FAILED = "\x02\0\0\0\0\0\0\x44failed to exec pid1: No such file or directoryERROR (cat"


def test_describes_a_plain_exit_code():
    assert exit_status.describe_exit({}, 3) == "ended with exit code 3"


def test_names_a_missing_program():
    """The init exits with 1, as many programs do."""
    assert exit_status.describe_exit(INIT, 1, FAILED) == (
        "ended with exit code 1: cannot start /no/such: No such file or directory"
    )


def test_exit_code_1_alone_is_not_a_missing_program():
    assert exit_status.describe_exit(INIT, 1, "cannot open it") == "ended with exit code 1"


def test_out_of_memory_includes_the_limit():
    inspected = {**LIMITED, "State": {"OOMKilled": True}}
    expected = "ended with exit code 137: out of memory, its limit is 32 MiB"
    assert exit_status.describe_exit(inspected, 137) == expected


def test_sigkill_of_a_container_that_podman_may_not_restart_mentions_the_lease():
    assert "lease" in exit_status.describe_exit(
        {"HostConfig": {"RestartPolicy": {"Name": "no"}}}, 137
    )


def test_unexplained_sigkill_suggests_out_of_memory():
    """Podman does not detect it under cgroup v1."""
    expected = "ended with exit code 137: killed, most likely out of memory"
    assert exit_status.describe_exit({}, 137) == expected
    assert exit_status.describe_exit(LIMITED, 137) == f"{expected}, its limit is 32 MiB"
