"""docs/rollouts.md says nothing that no test holds."""

import re
import tomllib
from pathlib import Path

import pytest

from edge import manifest
from tests.claims import check

ROOT = Path(__file__).parent.parent
PAGE = (ROOT / "docs/rollouts.md").read_text()
EXAMPLE = re.compile(r"```toml\n(?P<text>.*?)```", re.DOTALL)
WORKLOAD = 'name = "web"\n[workload.web]\nimage = "registry.example:5000/web:2"\n'


def test_each_claim_is_in_the_page_and_held_by_a_test():
    """Each section and each test that the claims name still exists."""
    assert check.problems("rollouts") == []


@pytest.mark.parametrize("text", EXAMPLE.findall(PAGE))
def test_each_example_is_a_manifest(text):
    """Whole, or the table that it is about."""
    whole = text if "name" in tomllib.loads(text) else f"{WORKLOAD}{text}"
    assert manifest.parse(whole, file="web.toml").rollout is not None


def test_the_page_has_examples():
    """If the patterns found nothing, the tests above would hold nothing."""
    assert EXAMPLE.findall(PAGE)
