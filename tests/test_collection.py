"""No tool skips a file because of its folder's name, such as `build` or `dist`.

test_wheel.py checks the same for the wheel.
"""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.repository import PACKAGES, ROOT, SOURCES

TEST_FUNCTION = re.compile(r"^(async )?def test_", re.MULTILINE)


def test_pytest_collects_every_file_that_has_tests(request):
    files = [path for path in SOURCES if TEST_FUNCTION.search(path.read_text())]
    config = request.config
    assert files
    for path in (each.relative_to(ROOT) for each in files):
        assert any(map(path.is_relative_to, config.getini("testpaths"))), path
        assert any(map(path.match, config.getini("python_files"))), path
        for folder in path.parents:
            assert not any(map(folder.match, config.getini("norecursedirs"))), path


def test_ruff_checks_every_source_file():
    command = (Path(sys.executable).with_name("ruff"), "check", "--show-files", ".")
    listed = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    assert set(SOURCES) - set(map(Path, listed)) == set()


@pytest.mark.long
def test_mypy_checks_every_file_of_the_packages():
    script = "from mypy import main\nfor each in main.process_options([])[0]: print(each.path)"
    listed = subprocess.check_output((sys.executable, "-c", script), cwd=ROOT, text=True)
    wanted = {path for path in SOURCES if path.relative_to(ROOT).parts[0] in PACKAGES}
    assert wanted - {ROOT / each for each in listed.splitlines()} == set()
