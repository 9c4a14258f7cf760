"""The claims and examples in docs/guides/rollouts.md are backed by tests."""

import re
import tomllib
from pathlib import Path

import pytest

from edge import manifest
from tests.claims import check

ROOT = Path(__file__).parent.parent
PAGE = (ROOT / "docs/guides/rollouts.md").read_text()
EXAMPLE = re.compile(r"```toml\n(?P<text>.*?)```", re.DOTALL)
WORKLOAD = 'name = "web"\n[workload.web]\nimage = "registry.example:5000/web:2"\n'


def test_each_claim_names_an_existing_section_and_test():
    assert check.problems("guides/rollouts.md") == []


@pytest.mark.parametrize("text", EXAMPLE.findall(PAGE))
def test_each_example_is_a_manifest(text):
    """An example is a complete manifest or a single table."""
    whole = text if "name" in tomllib.loads(text) else f"{WORKLOAD}{text}"
    assert manifest.parse(whole, file="web.toml").rollout is not None


def test_the_page_has_examples():
    """Otherwise the test above would pass vacuously."""
    assert EXAMPLE.findall(PAGE)
