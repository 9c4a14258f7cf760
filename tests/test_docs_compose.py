"""The comparison with Docker Compose permits only the differences that the manual lists."""

import pytest

from tests.compose import case_files

CASE = case_files.parse_case(
    "example",
    "expect: {uid: 0, pids: max}\ndifferences: {pids: {tutti: 4096, row: Processes}}\n",
)
DOCKER = {"up": "ok", "uid": "0", "pids": "max"}
TUTTI = DOCKER | {"pids": "4096"}


def test_every_permitted_difference_is_a_row_of_the_manual():
    rows = {each.row for case in case_files.load_cases() for each in case.differences.values()}
    assert rows - case_files.documented_differences() == set()


def test_a_listed_difference_passes():
    assert case_files.find_problems(CASE, DOCKER, TUTTI) == []


@pytest.mark.parametrize(
    ("docker", "tutti"),
    [
        pytest.param(DOCKER, TUTTI | {"uid": "1"}, id="unlisted difference"),
        pytest.param(DOCKER, TUTTI | {"extra": ""}, id="observation under one engine only"),
        pytest.param(DOCKER, DOCKER, id="listed difference is gone"),
        pytest.param(DOCKER, TUTTI | {"pids": "256"}, id="listed difference has another value"),
        pytest.param(DOCKER | {"uid": "failed"}, TUTTI | {"uid": "failed"}, id="broken probe"),
    ],
)
def test_anything_else_fails(docker, tutti):
    assert len(case_files.find_problems(CASE, docker, tutti)) == 1
