"""The same Compose file, with the same images, does the same under Docker Compose and Tutti.

`tests.compose.case_files` describes the cases.
"""

from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from tests.compose import case_files, images, runner
from tests.compose.runner import Outcome

STACKS_AT_ONCE = 6  # most of a case's time is spent waiting

pytestmark = pytest.mark.timeout(600)


@pytest.fixture(scope="module")
def outcomes(request, lab, docker, tutti) -> Iterator[dict[str, list[Future[Outcome]]]]:
    """Start the selected cases under both engines, several at a time."""
    images.push_probes(lab.registry, lab.folder)
    items = (item for item in request.session.items if item.path == request.path)
    pool = ThreadPoolExecutor(STACKS_AT_ONCE)

    def start(case, engine) -> Future[Outcome]:
        folder = lab.folder / "cases" / engine.name / case.name
        return pool.submit(runner.run_case, case, engine, folder, lab.registry)

    try:
        cases = [item.callspec.params["case"] for item in items]
        yield {case.name: [start(case, docker), start(case, tutti)] for case in cases}
    finally:
        pool.shutdown(cancel_futures=True)


@pytest.mark.parametrize("case", case_files.load_cases(), ids=lambda case: case.name)
def test_only_documented_differences_occur(outcomes, case):
    docker, tutti = (future.result() for future in outcomes[case.name])
    print(f"--- Docker Compose\n{docker.output}\n--- Tutti\n{tutti.output}")
    if problems := case_files.find_problems(case, docker.observations, tutti.observations):
        pytest.fail("\n".join(problems), pytrace=False)
    assert {each.row for each in case.differences.values()} <= case_files.documented_differences()
