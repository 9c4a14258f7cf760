"""Whatever a device writes needs a decision about its encryption, in ``stored_data.toml``."""

import ast
import importlib
import re

import pytest

from node.device.state_files import StateFile
from tests.support.labs import ROOT
from tests.support.raw_disks import read_decisions

pytestmark = pytest.mark.slow
WRITES = re.compile(
    r"\b(files\.(write|write_without_fsync|create|replacing|make_folder)|checksum\.write)\("
    r"|\.(write_text|write_bytes|write_synced|mkdir|touch)\(|\bos\.O_CREAT\b|\btempfile\."
    r"|\bopen\([^()]*\"[wax]b?\+?\"|\bsqlite3\.connect\(|\bStateFolder\("
)
PLAIN_PATHS = re.compile(r"(\bstate|(?<!self\.)\bstore\.folder) / ([\w.]+|\"[^\"]+\")")
SOURCES = {
    ".".join(path.relative_to(ROOT).with_suffix("").parts): path.read_text()
    for path in sorted((ROOT / "node").rglob("*.py"))
}


def test_each_module_that_writes_files_says_where():
    writers = {name for name, source in SOURCES.items() if WRITES.search(source)}
    assert writers == {f"node.{e}" for each in read_decisions()["writers"].values() for e in each}


def test_each_state_file_has_a_place():
    modules = (importlib.import_module(e) for e, text in SOURCES.items() if "StateFile" in text)
    values = (value for module in modules for value in vars(module).values())
    names = {each.name for each in values if isinstance(each, StateFile)}
    assert len(names) > 50
    assert names - {e for each in read_decisions()["names"].values() for e in each} == set()


def test_each_path_in_the_plain_state_folder_is_meant_to_be_plain():
    names = set()
    for name, source in SOURCES.items():
        for _, expression in PLAIN_PATHS.findall(source):
            if expression.startswith('"'):
                names.add(ast.literal_eval(expression))
            elif expression.rpartition(".")[2].isupper():
                value = importlib.import_module(name)
                for part in expression.split("."):
                    value = getattr(value, part)
                names.add(value.partition("/")[0])
    assert "leaders" in names
    assert names - set(read_decisions()["names"]["plain"]) == set()
