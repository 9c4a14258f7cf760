"""Install Debian from an image recipe; produce the root file system and boot files.

mmdebstrap installs the packages into a tar archive, copies in Tutti's files and runs the hooks.
tar2sqfs converts the archive to the root file system. Root is not needed if the machine allows user
namespaces.
"""

import shlex
from collections.abc import Callable
from pathlib import Path

from edge.image.content import payload, recipe, sbom, tools
from edge.image.content.parts import BuildOptions, ImageParts
from edge.image.content.recipe import ImageRecipe

ProgressCallback = Callable[[str, float], None]
"""Called with the current activity and the overall progress from 0 to 1."""
SQUASHFS_BLOCK_BYTES = "262144"
"""Block size of the root file system. Larger ones save 2 % but cost memory per read."""
BOOT_FILES_DIR = "tutti-out"
"""Directory in which the last mmdebstrap hook leaves the kernel and other build outputs."""
ZSTD_LEVEL = "level=9"
"""The zstd level of the root file system. Level 15 is 7 % smaller but six times slower."""
TAR2SQFS_COMMAND = (
    *("tar2sqfs", "--quiet", "--force", "--no-skip", "--compressor=zstd"),
    *(f"--comp-extra={ZSTD_LEVEL}", f"--block-size={SQUASHFS_BLOCK_BYTES}"),
)
PROGRESS_AFTER_DOWNLOAD, PROGRESS_AFTER_INSTALL = 0.15, 0.75
"""Overall progress before and after the packages are installed."""
PROGRESS_PER_OUTPUT_LINE = 0.0013
"""How far the progress bar (0 to 1) advances per dpkg line; 230 packages print two each."""


def build_image_parts(
    spec: ImageRecipe, options: BuildOptions, folder: Path, report: ProgressCallback
) -> ImageParts:
    """Build the root file system, boot files and SBOM in the empty directory ``folder``.

    Raises:
        ImageError: a tool is missing or failed; includes its last output.
    """
    report("building edge-node", 0.0)
    payload.create_rootfs_overlay(spec, options, folder / "payload")
    _install(spec, options, folder, report)
    return _collect_parts(spec, folder, report)


def _install(
    spec: ImageRecipe, options: BuildOptions, folder: Path, report: ProgressCallback
) -> None:
    progress = PROGRESS_AFTER_DOWNLOAD

    def on_line(line: str) -> None:
        nonlocal progress
        if line.startswith(("Setting up ", "Unpacking ")):
            progress = min(progress + PROGRESS_PER_OUTPUT_LINE, PROGRESS_AFTER_INSTALL)
            report(line.partition(" (")[0].lower(), progress)

    report("fetching packages", PROGRESS_AFTER_DOWNLOAD / 2)
    # Our hook builds the initrd once. The kernel package would build it twice, the
    # first time before all of its contents are installed.
    epoch = str(payload.source_date_epoch(spec.common))
    extra = {"SOURCE_DATE_EPOCH": epoch, "INITRD": "No"}
    tools.run_streaming(*mmdebstrap_command(spec, options, folder), on_line=on_line, env=extra)


def mmdebstrap_command(spec: ImageRecipe, options: BuildOptions, folder: Path) -> list[str]:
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
        f"--include={','.join(recipe.debian_packages(spec, options))}",
        *(f"--dpkgopt={each}" for each in recipe.dpkg_path_filters(spec)),
        f'--essential-hook={_quoted(hooks / "essential")} "$1"',
        f"--customize-hook=sync-in {_quoted(folder / 'payload')} /",
        f'--customize-hook={_quoted(hooks / "customize")} "$1"',
        f"--customize-hook=copy-out /{BOOT_FILES_DIR} {_quoted(folder)}",
        f'--customize-hook=rm -rf "$1"/{BOOT_FILES_DIR}',
        spec.suite,
        str(folder / "root.tar"),
    ]


def _quoted(path: Path) -> str:
    """Quote a path for a hook, which mmdebstrap splits as a shell does."""
    return shlex.quote(str(path))


def _collect_parts(spec: ImageRecipe, folder: Path, report: ProgressCallback) -> ImageParts:
    report("compressing the root file system", PROGRESS_AFTER_INSTALL)
    root, out = folder / "root.squashfs", folder / BOOT_FILES_DIR
    epoch = payload.source_date_epoch(spec.common)
    tar = folder / "root.tar"
    tools.run_command(*TAR2SQFS_COMMAND, root, data=tar, env={"SOURCE_DATE_EPOCH": str(epoch)})
    tar.unlink()
    report("writing the bill of materials", 1.0)
    digest = tools.sha256_file(root)
    entries = [
        *sbom.parse_debian_packages((out / "packages").read_text()),
        *sbom.parse_requirements((spec.common / "requirements.lock").read_text()),
    ]
    package_list, spdx = folder / "packages", folder / "spdx.json"
    package_list.write_text(sbom.render_purl_list(entries))
    spdx.write_text(sbom.render_spdx(spec.title, digest, entries, epoch))
    return ImageParts(
        architecture=spec.architecture,
        title=spec.title,
        root=root,
        kernel=out / "vmlinuz",
        initrd=out / "initrd.img",
        loader=out / "loader.efi",
        options=recipe.kernel_cmdline(spec),
        packages=package_list,
        sbom=spdx,
        extra=extra_efi_partition_files(out / "esp"),
        epoch=epoch,
    )


def extra_efi_partition_files(folder: Path) -> tuple[tuple[str, Path], ...]:
    """Return the firmware that a board's boot ROM reads, by path in the EFI partition."""
    paths = sorted(path for path in folder.rglob("*") if path.is_file())
    return tuple((str(path.relative_to(folder)), path) for path in paths)
