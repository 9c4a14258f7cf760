"""Builds the application's images from the Debian packages installed on this machine."""

import re
import shutil
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from edge.lab.registry import images
from edge.lab.servers.postgresql import INSTALL_DIR
from tests.support import postgres_image
from tests.support.podman_box import run

APP = Path(__file__).parent / "app"
PYTHON = "/usr/bin/python3"
API_VERSIONS = ("1", "2", "3")
BAD_API_VERSION = "bad"
APPLETS = ("sh", "cat", "kill", "ls", "mv", "nc", "rm", "sleep")
USER_ID = postgres_image.USER_ID
LIST_MODULES = """
import sys, encodings.idna
sys.path.insert(0, sys.argv[1])
import service
del sys.modules["service"]
for module in list(sys.modules.values()):
    print(getattr(module, "__file__", None) or "", getattr(module, "__cached__", None) or "")
"""
"""Prints the files that the service imports. They are a tenth of the standard library."""


def push_all(registry: str, folder: Path) -> None:
    """Push ``soak/postgres``, ``soak/mosquitto``, ``soak/nginx`` and ``soak/api:VERSION``."""
    builders = (_push_postgres, _push_api, _push_nginx, _push_mosquitto)
    with TemporaryDirectory(dir=folder) as scratch, ThreadPoolExecutor() as pool:
        builds = [pool.submit(each, registry, Path(scratch, each.__name__)) for each in builders]
        for build in builds:
            build.result()


def _push_postgres(registry: str, root: Path) -> None:
    installed = max(INSTALL_DIR.glob("*/bin/postgres")).parents[1]
    copy_with_libraries(root, [installed / "bin/pg_dump"])
    config = postgres_image.write_root(root)
    _push(registry, root, "postgres", config)


def _push_api(registry: str, root: Path) -> None:
    modules = map(Path, run(PYTHON, "-IBc", LIST_MODULES, str(APP)).split())
    copy_with_libraries(root, [Path(PYTHON), *(path for path in modules if path.exists())])
    shutil.copy(APP / "service.py", root)
    config = images.LabImageConfig(command=(PYTHON, "-I", "/service.py", "api"))
    _push(registry, root, "api", config, tags=(*API_VERSIONS, BAD_API_VERSION))


def _push_nginx(registry: str, root: Path) -> None:
    nginx = find_program("nginx")
    copy_with_libraries(root, [nginx])
    command = (str(nginx), "-e", "stderr", "-c", "/etc/nginx.conf")
    _push(registry, root, "nginx", images.LabImageConfig(command=command, stop_signal="SIGQUIT"))


def _push_mosquitto(registry: str, root: Path) -> None:
    mosquitto = find_program("mosquitto")
    copy_with_libraries(root, [mosquitto])
    (root / "data").mkdir()
    shutil.chown(root / "data", USER_ID, USER_ID)
    command = (str(mosquitto), "-c", "/etc/mosquitto.conf")
    _push(registry, root, "mosquitto", images.LabImageConfig(command=command))


def _push(
    registry: str, root: Path, name: str, config: images.LabImageConfig, tags: Iterable[str] = "1"
) -> None:
    """Push an image whose command runs under supervise.sh, with its tag in ``/version``."""
    _write_system(root)
    environment = {"PATH": "/bin", **config.environment, "STOP_SIGNAL": config.stop_signal[3:]}
    command = ("/bin/sh", "/supervise.sh", *config.command)
    config = replace(config, command=command, environment=environment, user=str(USER_ID))
    base = images.build_layer(root, root.with_suffix(".layer"))
    for tag in tags:
        top = root.with_name(f"{name}-{tag}")
        top.mkdir()
        (top / "version").write_text(tag)
        run("chmod", "-R", "a+rX", str(top))
        layers = (base, images.build_layer(top, top.with_suffix(".layer")))
        images.push_to_registry(registry, layers, f"soak/{name}:{tag}", config)


def _write_system(root: Path) -> None:
    for name in ("bin", "etc", "tmp", "backups"):
        (root / name).mkdir(exist_ok=True)
    shutil.copy("/usr/bin/busybox", root / "bin/busybox")
    for applet in APPLETS:
        if not (root / "bin" / applet).is_symlink():
            (root / "bin" / applet).symlink_to("busybox")
    shutil.copy(APP / "supervise.sh", root)
    (root / "etc/passwd").write_text(postgres_image.PASSWD)
    (root / "etc/group").write_text(postgres_image.GROUP)
    # Whatever the umask. PostgreSQL refuses a data folder that others can read.
    run("find", str(root), "-user", "root", "!", "-type", "l", "-exec", "chmod", "a+rX", "{}", "+")
    for name in ("tmp", "backups"):
        shutil.chown(root / name, USER_ID, USER_ID)


def copy_with_libraries(root: Path, files: list[Path]) -> None:
    """Copy files and the shared libraries that they load.

    Bytecode is marked as valid for any source, because a layer has no timestamps.
    """
    binaries = [str(path) for path in files if path.suffix not in {".py", ".pyc"}]
    libraries = re.findall(r"(/\S+) \(0x", run("ldd", *binaries))
    for path in {*files, *map(Path, libraries)}:
        target = root / path.relative_to("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(path, target)
        if path.suffix == ".pyc":
            with target.open("r+b") as bytecode:
                bytecode.seek(4)
                bytecode.write(b"\1")  # PEP 552: unchecked


def find_program(name: str) -> Path:
    path = shutil.which(name) or shutil.which(name, path="/usr/sbin")
    assert path, f"{name} is not installed: run ./dev soak"
    return Path(path)
