"""How an end is put into words."""

from node.containers import exit_status

INIT = {"Path": "/run/podman-init", "Args": ["--", "/no/such", "-v"]}
LIMITED = {"Path": "/app", "HostConfig": {"Memory": 32 * 1024 * 1024}}
# As it stands in a log: the init writes in pieces, each with a head of eight bytes.
FAILED = "\x02\0\0\0\0\0\0\x44failed to exec pid1: No such file or directoryERROR (cat"


def test_an_exit_code_is_the_reason():
    """Nothing is guessed where nothing is known."""
    assert exit_status.describe_exit({}, 3) == "ended with exit code 3"


def test_a_missing_program_is_named():
    """The init ends with 1, as so many programs do."""
    assert exit_status.describe_exit(INIT, 1, FAILED) == (
        "ended with exit code 1: cannot start /no/such: No such file or directory"
    )


def test_a_program_that_ends_with_1_is_there():
    """Its log says something else."""
    assert exit_status.describe_exit(INIT, 1, "cannot open it") == "ended with exit code 1"


def test_out_of_memory_is_named_with_the_limit():
    """137 says nothing to most people."""
    shown = {**LIMITED, "State": {"OOMKilled": True}}
    words = "ended with exit code 137: out of memory, its limit is 32 MiB"
    assert exit_status.describe_exit(shown, 137) == words


def test_a_kill_that_nobody_explains_is_most_likely_out_of_memory():
    """Under cgroup v1 Podman does not hear of it."""
    words = "ended with exit code 137: killed, most likely out of memory"
    assert exit_status.describe_exit({}, 137) == words
    assert exit_status.describe_exit(LIMITED, 137) == f"{words}, its limit is 32 MiB"
