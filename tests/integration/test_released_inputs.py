"""The files and command lines of 0.3.0's manual and tests mean the same to today's programs."""

import ast
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import textwrap
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.compose.case_files import parse_case
from tests.support.mixed_releases import check_out
from tests.support.release_commits import RELEASE_0_3

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
READER = Path(__file__).parent / "released/read_inputs.py"
BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
COMMAND = re.compile(r"\b(?:edgectl|edge-hub|edge-node) [^`|;&>#)\n]+")
IMAGE = "registry.example/web:1"
VARIABLES = {"PROBE": IMAGE, "REGISTRY": "registry.example", "REPORT": "/r", "HOST_DIR": "/h"}
KEY_VALUES = ("1", "true", "host", "64m", "[a]", "{a: b}")
"""Each key of the Compose reference is tried with each of these."""


def manual(release: Path) -> str:
    pages = [release / "README.md", *sorted(release.glob("docs/**/*.md"))]
    return "\n".join(page.read_text() for page in pages)


def snippets(release: Path) -> Iterator[tuple[str, str]]:
    """Yield the language and text of the manual's examples, and of those in tests."""
    yield from BLOCK.findall(manual(release))
    reference = (release / "docs/reference/compose.md").read_text()
    for key in re.findall(r"`([a-z_]+)`", reference):
        yield from (("yaml", f"{key}: {value}") for value in KEY_VALUES)
    yield from (("yaml", text) for text in re.findall(r"`([a-z_-]+: [^`]+)`", manual(release)))
    yield from (("toml", text) for text in re.findall(r"`([a-z_.]+ = [^`]+)`", manual(release)))
    for file in sorted(release.glob("tests/**/test_*.py")):
        for node in ast.walk(ast.parse(file.read_text())):
            if isinstance(node, ast.Constant) and isinstance(text := node.value, str):
                if "[workload." in text:
                    yield "toml", text
                elif "compose" in str(file.relative_to(release)) and re.match(r"\s*\S+:\s", text):
                    yield "yaml", text


def complete(language: str, text: str) -> tuple[str, str]:
    """Return the name and the text of a whole file that contains a snippet."""
    text = textwrap.dedent(text).replace("REGISTRY/", "registry.example/").replace("IMAGE", IMAGE)
    if language == "yaml":
        if "services:" not in text:
            text = f"services:\n  web:\n    image: {IMAGE}\n{textwrap.indent(text, '    ')}"
        return "compose.yaml", text
    if re.search(r"^(set = |\[(node|site)\.)", text, re.MULTILINE):
        return "fleet.toml", text
    if not re.search(r"\[workload\.[\w-]+\]", text):
        text = f'[workload.web]\nimage = "{IMAGE}"\n{text}'
    return "tutti.toml", text if re.search(r"(?m)^name = ", text) else f'name = "web"\n{text}'


def write_projects(release: Path, folder: Path) -> None:
    def write(name: str, content: bytes) -> None:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)

    files = {complete(*each) for each in snippets(release) if each[0] in {"toml", "yaml"}}
    for number, (name, text) in enumerate(sorted(files)):
        write(f"snippet{number}/{name}", text.encode(errors="replace"))
    for path in release.glob("tests/compose/cases/*.txt"):
        for file in parse_case(path.stem, path.read_text()).files:
            write(f"{path.stem}/project/{file.path}", file.content)
    for name in ("docs/examples", "tests/integration/compose", "tests/compose/stack"):
        shutil.copytree(release / name, folder / name)


def command_lines(release: Path, folder: Path) -> Iterator[tuple[str, ...]]:
    for file in folder.rglob("*.toml"):
        yield "validate", str(file.parent if file.name == "fleet.toml" else file)
    for file in folder.rglob("*.y*ml"):
        yield "validate", str(file)
        yield "convert", str(file)
    for line in COMMAND.findall(manual(release).replace("\\\n", "").replace("[OPTIONS]", "")):
        with suppress(ValueError):  # prose with an apostrophe
            yield "parse", *shlex.split(line)


def read_with(python: Path, lines: list[tuple[str, ...]], folder: Path) -> list[dict]:
    variables = {"PATH": os.environ["PATH"], "HOME": str(folder), "ROUND": "1", **VARIABLES}
    options = {"input": json.dumps(lines), "env": variables, "cwd": folder, "text": True}
    return json.loads(subprocess.check_output([python, READER], **options))


def differences(old: object, new: object, path: str = "") -> Iterator[tuple[str, object, object]]:
    """Yield each value that was changed or lost. Only `convert` may not print new keys."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key in old | new if path.startswith(".output.") else old:
            yield from differences(old.get(key), new.get(key, "(absent)"), f"{path}.{key}")
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for pair in zip(old, new, strict=True):
            yield from differences(*pair, f"{path}[]")
    elif old != new:
        yield path, old, new


def is_expected(path: str, old: object, new: object) -> bool:
    """Return whether a difference is only wording, or a correction in the upgrade guide."""
    return (
        path.startswith(".output[].errors")
        or (path.endswith(".run.timeout") and (old, new) in (("24h", "none"), (86400, 604799.999)))
        or (path, old, new) == (".values.up --site", None, [])
    )


@pytest.fixture(scope="module")
def release(tmp_path_factory):
    yield from check_out(RELEASE_0_3, tmp_path_factory)


def test_files_and_command_lines_are_read_as_before(release, tmp_path):
    write_projects(release, tmp_path)
    lines = sorted(set(command_lines(release, tmp_path)))
    before = read_with(release / ".venv/bin/python", lines, tmp_path)
    today = read_with(Path(sys.executable), lines, tmp_path)
    problems = []
    accepted = Counter()
    for words, old, new in zip(lines, before, today, strict=True):
        accepted[words[0]] += old["code"] == new["code"] == 0
        is_new_feature = old["code"] and not new["code"]
        lacks_dockerfile = ".build: cannot build" in str(new.get("output"))  # in the upgrade guide
        if not is_new_feature and not lacks_dockerfile:
            problems += [(words, each) for each in differences(old, new) if not is_expected(*each)]
    assert problems == []
    assert min(accepted.values()) > 400, "too few inputs are valid for the comparison to matter"
