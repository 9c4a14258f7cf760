"""Install Debian as a recipe describes it, and extract the parts of an image.

mmdebstrap installs the packages into a tar archive, copies in Tutti's files and runs
the hooks. tar2sqfs converts the archive to the root file system. Root is not needed if
the machine allows user namespaces.
"""

import hashlib
import shlex
from collections.abc import Callable
from pathlib import Path

from edge.image.content import bill, payload, recipe, tools
from edge.image.content.parts import Parts, Wishes
from edge.image.content.recipe import Recipe

Report = Callable[[str, float], None]
"""Called with the current activity and the overall progress from 0 to 1."""
BLOCK = "262144"
"""Larger blocks save 2 % of space but cost memory on every read."""
OUT = "tutti-out"
"""Where the last hook leaves all `ImageParts` other than the root file system."""
LEVEL = "level=9"
"""Level 15 makes the root 7 % smaller but takes six times as long."""
SQUASH = (
    *("tar2sqfs", "--quiet", "--force", "--no-skip", "--compressor=zstd"),
    *(f"--comp-extra={LEVEL}", f"--block-size={BLOCK}"),
)
SETTING_UP, INSTALLED = 0.15, 0.75
"""Overall progress before and after the packages are installed."""
STEP = 0.0013
"""Progress per line of dpkg output. There are two lines for each of 230 packages."""


def stage(spec: Recipe, options: Wishes, folder: Path, report: Report) -> Parts:
    """Build the parts of an image as files in the empty directory ``folder``.

    Raises:
        ImageError: a tool is missing or failed; includes its last output.
    """
    report("building edge-node", 0.0)
    payload.make(spec, options, folder / "payload")
    _install(spec, options, folder, report)
    return _collect_parts(spec, folder, report)


def _install(spec: Recipe, options: Wishes, folder: Path, report: Report) -> None:
    progress = SETTING_UP

    def on_line(line: str) -> None:
        nonlocal progress
        if line.startswith(("Setting up ", "Unpacking ")):
            progress = min(progress + STEP, INSTALLED)
            report(line.partition(" (")[0].lower(), progress)

    report("fetching packages", SETTING_UP / 2)
    # Our hook builds the initrd once. The kernel package would build it twice, the
    # first time before all of its contents are installed.
    epoch = str(payload.epoch_of(spec.common))
    extra = {"SOURCE_DATE_EPOCH": epoch, "INITRD": "No"}
    tools.follow(*command(spec, options, folder), heard=on_line, extra=extra)


def command(spec: Recipe, options: Wishes, folder: Path) -> list[str]:
    """Return the command that writes root.tar and the boot files to ``folder``."""
    hooks = spec.common / "hooks"
    components = "main,non-free-firmware" if options.has_firmware else "main"
    return [
        "mmdebstrap",
        "--verbose",
        "--variant=essential",
        # Our hook cleans more thoroughly, and the built-in cleanup fails on the files
        # that it removed.
        "--skip=cleanup",
        f"--architectures={spec.architecture}",
        f"--components={components}",
        f"--include={','.join(recipe.packages(spec, options))}",
        *(f"--dpkgopt={each}" for each in recipe.excludes(spec)),
        f'--essential-hook={_quoted(hooks / "essential")} "$1"',
        f"--customize-hook=sync-in {_quoted(folder / 'payload')} /",
        f'--customize-hook={_quoted(hooks / "customize")} "$1"',
        f"--customize-hook=copy-out /{OUT} {_quoted(folder)}",
        f'--customize-hook=rm -rf "$1"/{OUT}',
        spec.suite,
        str(folder / "root.tar"),
    ]


def _quoted(path: Path) -> str:
    """Quote a path for a hook, which mmdebstrap splits as a shell does."""
    return shlex.quote(str(path))


def _collect_parts(spec: Recipe, folder: Path, report: Report) -> Parts:
    report("compressing the root file system", INSTALLED)
    root, out = folder / "root.squashfs", folder / OUT
    epoch = payload.epoch_of(spec.common)
    tar = folder / "root.tar"
    tools.call(*SQUASH, root, data=tar, extra={"SOURCE_DATE_EPOCH": str(epoch)})
    tar.unlink()
    report("writing the bill of materials", 1.0)
    digest = _digest(root)
    entries = [
        *bill.debian((out / "packages").read_text()),
        *bill.python((spec.common / "requirements.lock").read_text()),
    ]
    package_list, spdx = folder / "packages", folder / "spdx.json"
    package_list.write_text(bill.pinned(entries))
    spdx.write_text(bill.write(spec.title, digest, entries, epoch))
    return Parts(
        architecture=spec.architecture,
        title=spec.title,
        root=root,
        kernel=out / "vmlinuz",
        initrd=out / "initrd.img",
        loader=out / "loader.efi",
        options=recipe.options(spec),
        packages=package_list,
        bill=spdx,
        extra=extras(out / "esp"),
        epoch=epoch,
    )


def extras(folder: Path) -> tuple[tuple[str, Path], ...]:
    """Return the files that a board's boot ROM reads, by their path in the ESP."""
    paths = sorted(path for path in folder.rglob("*") if path.is_file())
    return tuple((str(path.relative_to(folder)), path) for path in paths)


def _digest(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
