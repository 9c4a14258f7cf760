"""A real registry on loopback, and images pushed to it piece by piece.

The images hold nothing that runs: they are for resolving, not for starting.
"""

import hashlib
import json
import socket
import subprocess
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

MANIFEST = "application/vnd.oci.image.manifest.v1+json"
INDEX = "application/vnd.oci.image.index.v1+json"
DOCKER_MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
CONFIG = "application/vnd.oci.image.config.v1+json"
LAYER = "application/vnd.oci.image.layer.v1.tar+gzip"
PATIENCE = 60.0
LOGIN = ("till", "secret")
HASH = "$2b$04$TiRvhsi6yVRPCjH192MCQefoGU3TGn2.LUES9tIJX3tEo5.9JQB/S"
"""The htpasswd hash of that password."""


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


@dataclass(frozen=True, slots=True)
class Pushed:
    """The digests of a pushed image."""

    digest: str
    image_id: str


@dataclass(slots=True)
class Registry:
    """A running registry; tests use ``process`` to simulate an outage."""

    name: str
    folder: Path
    process: subprocess.Popen[bytes]

    def image(
        self, repository: str, tag: str, architecture: str = "amd64", **settings: object
    ) -> Pushed:
        """Push an image of one architecture; ``settings`` are those of its config, like `Cmd`."""
        layer = f"{repository} {tag} {architecture}".encode()
        # With its layers in it, as any builder writes them: another image, another ID.
        content = {"rootfs": {"type": "layers", "diff_ids": [digest(layer)]}}
        described = {"architecture": architecture, "os": "linux", **content}
        config = json.dumps(described | ({"config": settings} if settings else {})).encode()
        self._blob(repository, config)
        self._blob(repository, layer)
        body = json.dumps(
            {
                "schemaVersion": 2,
                "mediaType": MANIFEST,
                "config": _descriptor(CONFIG, config),
                "layers": [_descriptor(LAYER, layer)],
            }
        ).encode()
        self._manifest(repository, tag, MANIFEST, body)
        return Pushed(digest=digest(body), image_id=digest(config))

    def index(self, repository: str, tag: str, *platforms: str) -> dict[str, Pushed]:
        """Push an index; ``arm/v7`` has a variant. The index itself is under ""."""
        found: dict[str, Pushed] = {}
        entries: list[dict[str, Any]] = []
        for platform in platforms:
            architecture, _, variant = platform.partition("/")
            name = f"{tag}-{platform.replace('/', '-')}"
            pushed = self.image(repository, name, architecture)
            found[platform] = pushed
            described = {"architecture": architecture, "os": "linux"}
            described |= {"variant": variant} if variant else {}
            entries.append(
                {
                    "mediaType": MANIFEST,
                    "digest": pushed.digest,
                    "size": self._size(repository, pushed.digest),
                    "platform": described,
                }
            )
        body = json.dumps({"schemaVersion": 2, "mediaType": INDEX, "manifests": entries}).encode()
        self._manifest(repository, tag, INDEX, body)
        return {**found, "": Pushed(digest=digest(body), image_id="")}

    def another(self, source: str, target: str) -> None:
        """Push an image (``name:tag``) again, with another name and another ID."""
        name, _, tag = source.partition(":")
        body = json.loads(self._request("GET", f"/v2/{name}/manifests/{tag}", None).read())
        place = f"/v2/{name}/blobs/{body['config']['digest']}"
        config = json.loads(self._request("GET", place, None).read())
        changed = json.dumps({**config, "author": target}).encode()
        repository, _, new = target.partition(":")
        for each in body["layers"]:
            place = f"/v2/{name}/blobs/{each['digest']}"
            self._blob(repository, self._request("GET", place, None).read())
        self._blob(repository, changed)
        kind = body["config"]["mediaType"]
        body["config"] = _descriptor(kind, changed)
        self._manifest(repository, new, body["mediaType"], json.dumps(body).encode())

    def stop(self) -> None:
        """Stop the registry; safe to call twice."""
        self.process.terminate()
        self.process.wait(PATIENCE)

    def _blob(self, repository: str, content: bytes) -> None:
        started = self._request("POST", f"/v2/{repository}/blobs/uploads/", b"")
        location = started.headers["Location"]
        joint = "&" if "?" in location else "?"
        self._request("PUT", f"{location}{joint}digest={digest(content)}", content)

    def _manifest(self, repository: str, tag: str, kind: str, body: bytes) -> None:
        self._request("PUT", f"/v2/{repository}/manifests/{tag}", body, kind)

    def _size(self, repository: str, wanted: str) -> int:
        path = f"/v2/{repository}/manifests/{wanted}"
        return int(self._request("HEAD", path, None).headers["Content-Length"])

    def _request(self, method: str, place: str, body: bytes | None, kind: str = "") -> Any:
        url = place if place.startswith("http") else f"http://{self.name}{place}"
        headers = {"Content-Type": kind or "application/octet-stream"}
        headers["Accept"] = f"{MANIFEST}, {INDEX}, {DOCKER_MANIFEST}"
        assert url.startswith(f"http://{self.name}/")
        request = urllib.request.Request(url, body, headers, method=method)  # noqa: S310
        return urllib.request.urlopen(request, timeout=PATIENCE)  # noqa: S310


@contextmanager
def registry(folder: Path) -> Iterator[Registry]:
    """Run Debian's docker-registry on a free port of loopback."""
    with _running(folder, {}) as found:
        yield found


@contextmanager
def authenticated_registry(
    open_one: Registry, pem: Path, host: str = "127.0.0.1"
) -> Iterator[Registry]:
    """Run a second registry with the same images, which requires TLS and `LOGIN`.

    ``pem`` holds its key and certificate. `change_password` replaces the password.
    """
    change_password(open_one.folder, HASH)
    users = {"realm": "Shop", "path": str(open_one.folder / "users")}
    secured = {"tls": {"certificate": str(pem), "key": str(pem)}}
    more = {"auth": {"htpasswd": users}, "http": secured}
    with _running(open_one.folder, more, host) as found:
        yield found


def change_password(folder: Path, hashed: str) -> None:
    """Have a guarded registry take this password from now on."""
    (folder / "users").write_text(f"{LOGIN[0]}:{hashed}\n")


@contextmanager
def _running(folder: Path, more: dict[str, Any], host: str = "127.0.0.1") -> Iterator[Registry]:
    with socket.create_server((host, 0)) as free:
        port = free.getsockname()[1]
    name = f"{host}:{port}"
    config = folder / f"registry-{port}.json"
    settings = {
        "version": "0.1",
        "log": {"level": "error", "accesslog": {"disabled": True}},
        "storage": {"filesystem": {"rootdirectory": str(folder / "content")}},
        **more,
        "http": {"addr": name, **more.get("http", {})},
    }
    config.write_text(json.dumps(settings))
    process = subprocess.Popen(["docker-registry", "serve", str(config)], stderr=subprocess.DEVNULL)
    found = Registry(name=name, folder=folder, process=process)
    try:
        _wait(name)
        yield found
    finally:
        found.stop()


def _wait(name: str) -> None:
    deadline = time.monotonic() + PATIENCE
    host, _, port = name.partition(":")
    while True:
        try:
            socket.create_connection((host, int(port)), PATIENCE).close()
        except OSError:
            assert time.monotonic() < deadline, f"no registry at {name}"
            time.sleep(0.02)
        else:
            return


def _descriptor(kind: str, content: bytes) -> dict[str, Any]:
    return {"mediaType": kind, "digest": digest(content), "size": len(content)}
