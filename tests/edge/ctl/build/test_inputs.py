"""The files that a build needs, and those that a folder's builds may read."""

from pathlib import Path

import pytest

from edge.ctl.commands import image
from edge.errors import EdgeError
from tests.edge.ctl.commands import test_validate

edgectl = test_validate.edgectl


def write_manifest(build):
    Path("tutti.toml").write_text(f'name = "a"\n[workload.web]\nbuild = {build}\n')


@pytest.mark.parametrize("build", ['"."', '"missing"', '{ file = "Other" }'])
def test_validate_reports_a_missing_dockerfile_at_its_line(edgectl, build):
    write_manifest(build)
    assert "tutti.toml:3" in edgectl("validate", code=1).err


@pytest.mark.parametrize(
    ("build", "link"),
    [
        ('{ context = "../private", inline = "FROM scratch" }', "link"),
        ('"link"', "link"),
        ('{ file = "../private/Dockerfile" }', "link"),
        ('{ file = "link/Dockerfile" }', "link"),
        ('{ file = "Dockerfile.in" }', "link"),
        ('{ secrets.a.file = "link/Dockerfile" }', "link"),
        ('{ secrets.a.file = "~/missing" }', "link"),
        ('"."', ".dockerignore"),
    ],
)
def test_a_folder_needs_a_flag_to_build_from_outside_files(edgectl, build, link):
    Path("../private").mkdir()
    for name in ("Dockerfile", "Dockerfile.in", "../private/Dockerfile"):
        Path(name).write_text("FROM scratch")
    Path(link).symlink_to("../private")
    write_manifest(build)
    for command in ("validate", "apply"):
        assert "--allow-outside-builds" in edgectl(command, ".", code=1).err
    edgectl("validate", ".", "--allow-outside-builds")
    edgectl("validate", "tutti.toml")


def test_a_compose_file_in_a_folder_is_confined_too(edgectl):
    Path("compose.yaml").write_text("services:\n  web:\n    build: ..\n")
    assert "compose.yaml:3" in edgectl("apply", ".", code=1).err


def test_a_secret_written_into_the_manifest_is_refused_and_not_printed(edgectl):
    write_manifest('{ secrets = { a = "hunter2" } }')
    assert "hunter2" not in edgectl("validate", code=1).err


def test_image_build_reads_a_file_with_an_upper_case_extension(edgectl):
    Path("UP.TOML").write_text("\nunknown = 1")
    with pytest.raises(EdgeError, match=r"UP\.TOML:2"):
        image.select_system("UP.TOML", None, image.BuildOptions(), Path())
