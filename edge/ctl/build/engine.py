"""Runs the operator's Podman, Docker or Buildah to build and export images."""

import os
import shutil
import subprocess
import tempfile
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

import msgspec

from edge.blobs import stored_layers
from edge.ctl.build import cancellation, lab_registries, local_images
from edge.ctl.build.local_images import LocalImage, ScratchFile
from edge.ctl.output import terminal
from edge.errors import ConfigError, ImageError
from edge.manifest.drafts import Build

BUILDER_VARIABLE = "EDGE_BUILDER"
INFO_ARGUMENTS = {
    "podman": ("info", "--format", "json"),
    "docker": ("version", "--format", "{{.Server.Version}}"),
    "buildah": ("info",),
}
"""The builders in order of preference, each with a command that fails unless it works."""
INFO_TIMEOUT = 60.0  # seconds; Docker Desktop may have to wake up
DEFAULT_FILES = ("Dockerfile", "Containerfile")
PLATFORM_LABEL = "tutti.platform"
"""Keeps Podman 4.3 from answering a build with the cached image of another architecture."""
EMULATION_ADVICE = (
    "this machine cannot run programs for {}; install qemu-user-static, or cross-compile"
)
KEPT_OUTPUT_LINES = 50


class Engine(msgspec.Struct, frozen=True):
    """A container engine that works on this machine."""

    kind: str
    program: str
    store: Path | None = None
    """The storage folder of Podman or Buildah. A remote Podman's is not on this machine."""
    registries_conf: str = ""
    """If set, the text of the ``registries.conf`` for builds. Docker ignores it."""

    def build(self, build: Build, folder: Path, name: str, architecture: str) -> LocalImage:
        """Build an image; ``folder`` is the manifest's. The builder's output goes to stderr."""
        context = (folder / build.context).absolute()
        tag = f"{name}:{architecture.replace('/', '-')}"
        with tempfile.TemporaryDirectory(prefix="edgectl-") as scratch:
            file, id_file = Path(scratch, "Dockerfile"), Path(scratch, "id")
            if build.inline:
                file.write_text(build.inline)
            command = [self.program, "build", f"--platform=linux/{architecture}", f"--tag={tag}"]
            command += ["--file", str(_find_dockerfile(build, context, file))]
            command += [f"--target={build.target}"] if build.target else []
            command += [f"--build-arg={key}={value}" for key, value in build.args]
            if self.kind != "docker":  # only Docker's format has HEALTHCHECK and SHELL
                command += ["--layers", "--format=docker", f"--iidfile={id_file}"]
                command += [f"--label={PLATFORM_LABEL}={architecture}"]
            environment = dict(os.environ)
            if self.registries_conf:
                Path(scratch, "registries.conf").write_text(self.registries_conf)
                environment[lab_registries.CONFIG_VARIABLE] = f"{scratch}/registries.conf"
            self._run_build([*command, str(context)], environment, architecture)
            return self._read(id_file.read_text().strip() if id_file.exists() else tag)

    def find_image(self, name: str) -> LocalImage | None:
        """Return the image with this name or ID, or None if the engine does not have it."""
        if self.store is not None and stored_layers.read_index(self.store, name):
            return self._read(name)  # an ID needs no lookup, which takes Podman 0.1 s
        command = ("image", "inspect", "--format", "{{.Id}}")
        if self.kind == "buildah":
            command = ("inspect", "--type=image", "--format", "{{.FromImageID}}")
        result = _run([self.program, *command, name.removeprefix("sha256:")])
        if result.returncode:
            return None
        return self._read(name if self.kind == "docker" else result.stdout.decode().strip())

    def _run_build(
        self, command: Sequence[str], environment: Mapping[str, str], architecture: str
    ) -> None:
        output: deque[str] = deque(maxlen=KEPT_OUTPUT_LINES)
        with subprocess.Popen(
            command,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        ) as process:
            try:
                for line in process.stdout or ():
                    output.append(line.decode(errors="replace").rstrip())
                    terminal.print_message(f"  {output[-1]}")
            except BaseException:
                cancellation.cancel_build(process, self.kind)
                raise
        if process.returncode:
            advice = "see its output above"
            if any("exec format error" in line.lower() for line in output):
                advice = EMULATION_ADVICE.format(architecture)
            raise ImageError(f"{self.kind} build exited with {process.returncode}: {advice}")

    def _read(self, name: str) -> LocalImage:
        name = name.removeprefix("sha256:")
        if self.store is None:
            return self._export(name)
        return local_images.from_store(self.store, f"sha256:{name}", lambda: self._export(name))

    def _export(self, name: str) -> LocalImage:
        """Export an image as a ``docker-archive``; an OCI archive would change its ID."""
        arguments = {
            "podman": ("save", "--quiet", "--format=docker-archive", name),
            "docker": ("save", name),
            "buildah": ("push", "--quiet", name, "docker-archive:/dev/stdout"),
        }
        archive = ScratchFile()
        result = _run([self.program, *arguments[self.kind]], archive.file.fileno())
        if result.returncode:
            raise ImageError(f"cannot export {name} from {self.kind}: {_last_error(result)}")
        return local_images.from_archive(archive)


def find_engine(environment: Mapping[str, str]) -> Engine:
    """Return the builder in `BUILDER_VARIABLE`, or else the first one that works."""
    return _find_engine(environment.get(BUILDER_VARIABLE, ""), environment.get("PATH"))


@cache  # `podman info` takes half a second, which `deploy --watch` should not pay for each save
def _find_engine(chosen: str, search_path: str | None) -> Engine:
    problems = []
    for name in (chosen,) if chosen else INFO_ARGUMENTS:
        kind = next((each for each in INFO_ARGUMENTS if each in Path(name).name), "")
        if not kind:
            advice = "set it to podman, docker or buildah, or to the path of one"
            raise ConfigError(f"cannot use {BUILDER_VARIABLE}={name}: {advice}")
        program = shutil.which(name, path=search_path)
        if program is None:
            problems.append(f"{name} is not installed")
            continue
        result = _run([program, *INFO_ARGUMENTS[kind]], timeout=INFO_TIMEOUT)
        if not result.returncode:
            return Engine(kind, program, _storage_folder(result.stdout))
        problems.append(f"{name} does not work ({_last_error(result)})")
    advice = f"install Podman, Docker or Buildah, or choose one with {BUILDER_VARIABLE}"
    raise ConfigError(f"cannot find an image builder: {', '.join(problems)}; {advice}")


def _storage_folder(info: bytes) -> Path | None:
    with suppress(msgspec.MsgspecError, LookupError, TypeError):
        store = msgspec.json.decode(info)["store"]
        return Path(store["graphRoot" if "graphRoot" in store else "GraphRoot"])
    return None


def _find_dockerfile(build: Build, context: Path, inline_file: Path) -> Path:
    if not context.is_dir():
        raise ImageError(f"the build context {context} is not a folder; correct its path")
    if build.inline:
        return inline_file
    names = (build.file,) if build.file else DEFAULT_FILES
    for name in names:
        if (context / name).is_file():
            return context / name
    raise ImageError(f"there is no {names[0]} in {context}; create it, or correct the path")


def _run(
    command: Sequence[str], output: int = subprocess.PIPE, timeout: float | None = None
) -> subprocess.CompletedProcess[bytes]:
    try:
        return subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.PIPE,
            timeout=timeout,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        return subprocess.CompletedProcess(command, 1, b"", str(error).encode())


def _last_error(result: subprocess.CompletedProcess[bytes]) -> str:
    lines = result.stderr.decode(errors="replace").strip().splitlines()
    return lines[-1] if lines else f"exit code {result.returncode}"
