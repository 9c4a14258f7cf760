"""The API routes that serve the Debian packages for devices (`hub.api.packages`)."""

from pathlib import Path

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import FileResponse, Response

from edge.api.hub import Packages
from hub.api import packages, requests
from hub.api.guard import RequestGuard
from hub.api.openapi import Raw, Route
from hub.api.permissions import Access


class PackageRoutes(Struct):
    """Lists and serves the package files in ``folders``."""

    folders: tuple[Path, ...]
    guard: RequestGuard

    @Route(
        "GET /v1/packages",
        Access.PUBLIC,
        "The file names of the Debian packages for devices",
        Packages,
    )
    async def list_device_packages(self, _request: Request) -> Response:
        return requests.as_json(Packages(packages=packages.list_packages(self.folders)))

    @Route(
        "GET /v1/packages/{name}",
        Access.PUBLIC,
        "Download a Debian package for devices; the client must verify its digest",
        Raw("the file", "application/vnd.debian.binary-package"),
        errors=(404,),
    )
    async def download_device_package(self, request: Request) -> Response:
        # Public, because a new device has no key yet.
        self.guard.admit(request)
        result = packages.find_package_file(request.path_params["name"], self.folders)
        if result is None:
            raise requests.not_found("there is no such package on this hub; see /v1/packages")
        return FileResponse(result, media_type="application/vnd.debian.binary-package")
