"""An image and its lists appear together; the work before leaves nothing."""

import subprocess
from pathlib import Path

import pytest

from edge.errors import ImageError
from edge.image import build
from edge.image.content.parts import BuildOptions
from edge.image.content.recipe import Recipe
from edge.image.layout import compression, gpt
from edge.image.layout.card import CardContents
from tests.support import images


@pytest.fixture
def work(tmp_path, monkeypatch):
    """The place for temporary files, to see what is left in it."""
    made = tmp_path / "tmp"
    made.mkdir()
    monkeypatch.setenv("TMPDIR", str(made))
    # A gigabyte of empty slots takes seconds to pack and to sum up.
    monkeypatch.setattr(gpt, "MIN_SLOT_SIZE", gpt.SLOT_SIZE_STEP)
    return made


def listed(folder: Path) -> list[str]:
    """The names in a folder."""
    return sorted(each.name for each in folder.iterdir())


def finish(tmp_path: Path, name: str) -> build.BuildResult:
    """Make an image of small parts."""
    (tmp_path / "out").mkdir(exist_ok=True)
    parts = images.parts(tmp_path / "parts")
    card = CardContents(join=images.join_text())
    return build.write_image(parts, card, tmp_path / "out" / name, images.silent)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["shop.img", "shop.img.zst"])
def test_the_name_says_whether_it_is_packed(tmp_path, work, name):
    """And lists, SBOM and checksum lie beside it."""
    built = finish(tmp_path, name)
    assert compression.is_compressed(built.image) == name.endswith(".zst")
    found = {each.name: each.stat().st_mode & 0o777 for each in built.sidecar_files}
    assert found == {f"{name}.packages": 0o644, f"{name}.spdx.json": 0o644, f"{name}.sha256": 0o644}
    assert len(listed(tmp_path / "out")) == 4
    assert listed(work) == []
    assert built.image.stat().st_mode & 0o777 == 0o600


@pytest.mark.long
@pytest.mark.slow
def test_two_builds_of_the_same_parts_are_the_same_file(tmp_path, work):
    """Packed as well; whoever downloads one checks it without our tools."""
    first = finish(tmp_path, "one.img.zst")
    assert finish(tmp_path, "two.img.zst").sha256 == first.sha256
    command = ["sha256sum", "--check", "one.img.zst.sha256"]
    subprocess.run(command, cwd=first.image.parent, check=True)
    assert first.sha256 in (tmp_path / "out/one.img.zst.sha256").read_text()


def test_a_failure_leaves_nothing(tmp_path, work):
    """Neither in the work folder nor beside the image that was."""
    (tmp_path / "out").mkdir()
    output = tmp_path / "out/shop.img.zst"
    output.write_text("of yesterday")
    parts = images.parts(tmp_path / "parts")
    parts.initrd.unlink()
    with pytest.raises(ImageError):
        build.write_image(parts, CardContents(), output, images.silent)
    assert listed(tmp_path / "out") == ["shop.img.zst"]
    assert output.read_text() == "of yesterday"
    assert listed(work) == []


def test_a_build_that_fails_leaves_nothing(tmp_path, work):
    """Here for want of a recipe's files."""
    nowhere = Recipe(
        name="x",
        common=tmp_path / "common",
        title="x",
        suite="x",
        architecture="amd64",
        packages=(),
        firmware=(),
        options="",
    )
    with pytest.raises(ImageError):
        build.build(nowhere, BuildOptions(), CardContents(), tmp_path / "x.img", images.silent)
    assert listed(work) == []


def test_a_file_that_cannot_be_written_is_noticed_first(tmp_path):
    """Not after four minutes."""
    with pytest.raises(ImageError, match="name a file in a folder that exists"):
        build.check_output_path(tmp_path / "nowhere" / "x.img")
    with pytest.raises(ImageError, match="name a file"):
        build.check_output_path(tmp_path)


def test_the_progress_of_a_step_is_a_part_of_the_whole():
    """One bar from the first package to the last byte."""
    seen = []
    report = build.scale_progress(lambda what, share: seen.append((what, share)), 0.5, 1.0)
    report("x", 0.0)
    report("x", 0.5)
    assert seen == [("x", 0.5), ("x", 0.75)]
