"""The claims and examples in the guides to rollouts are backed by tests."""

import tomllib

import pytest

from edge import manifest
from tests.claims import check
from tests.support import manual

NAMES = ("rollouts", "rollout-strategies", "update-windows", "layout-edits")
PAGES = [f"guides/{name}.md" for name in NAMES]
EXAMPLES = [text for page in PAGES for text in manual.code_blocks(page, "toml")]
WORKLOAD = 'name = "web"\n[workload.web]\nimage = "registry.example:5000/web:2"\n'


@pytest.mark.parametrize("page", PAGES)
def test_each_claim_names_an_existing_section_and_test(page):
    assert check.problems(page) == []


@pytest.mark.parametrize("text", EXAMPLES)
def test_each_example_is_a_manifest(text):
    """An example is a complete manifest or a single table."""
    whole = text if "name" in tomllib.loads(text) else f"{WORKLOAD}{text}"
    assert manifest.parse(whole, file="web.toml").rollout is not None


def test_the_pages_have_examples():
    """Otherwise the test above would pass vacuously."""
    assert EXAMPLES
