"""The `build` key of a manifest."""

import msgspec
import pytest

from edge import manifest
from edge.errors import ManifestError
from edge.manifest.drafts import Build


def parse(lines):
    return manifest.parse(f'name = "shop"\n[workload.web]\n{lines}', file="a.toml").workloads[0]


def test_a_built_image_is_named_after_its_workload():
    draft = parse('build = "app"')
    assert (draft.image, draft.build, draft.line) == ("localhost/shop/web", Build(context="app"), 3)


def test_build_arguments_are_not_part_of_the_workload():
    draft = parse('build = { file = "D", target = "prod", args = { TOKEN = "hunter2" } }')
    assert draft.build == Build(context=".", file="D", target="prod", args=(("TOKEN", "hunter2"),))
    assert b"hunter2" not in msgspec.json.encode(draft.template)


@pytest.mark.parametrize(
    "lines",
    [
        'build = "."\nimage = "a.example/b"',
        "build = true",
        'build = ""',
        'build = "git@a.example:b.git"',
        'build = { dockerfile = "D" }',
        'build = { file = "D", inline = "FROM a" }',
        'build = { args = { "A=B" = "c" } }',
        'via_hub = "yes"\nimage = "a.example/b"',
    ],
)
def test_an_invalid_build_is_refused_at_its_line(lines):
    with pytest.raises(ManifestError) as caught:
        parse(lines)
    assert caught.value.line == 3
