"""`./dev test` runs a test's first case, unless it is `long`. `release-sim` runs all."""

from pathlib import Path

import pytest

FOLDER = Path(__file__).parent


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    seen = set()
    for item in items:
        if item.path.is_relative_to(FOLDER) and not item.get_closest_marker("long"):
            scenario = item.nodeid.partition("[")[0]
            if scenario in seen:
                item.add_marker(pytest.mark.long)
            seen.add(scenario)
