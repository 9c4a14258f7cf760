"""Generate the software bill of materials (SBOM) of an image or a package, as SPDX 2.3 JSON.

Field names follow the SPDX 2.3 specification and the package URLs (purl) of Debian,
PyPI and conda. The only timestamp is the build's SOURCE_DATE_EPOCH.

Debian lists vulnerabilities by source package. Grype reads that from the purl's ``upstream``. Trivy
reads it from ``sourceInfo``, and scans only the packages of an operating system that has an entry.
"""

import hashlib
import json
import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any
from urllib.parse import quote

SPDX_NAMESPACE = "https://spdx.org/spdxdocs"
"""The URL prefix that the SPDX standard provides for SBOMs that are not hosted anywhere."""
IMAGE_SPDX_ID = "SPDXRef-Image"
SYSTEM_SPDX_ID = "SPDXRef-OperatingSystem-debian"
DEBIAN_PURL = "pkg:deb/debian/"
PURL_REFERENCE = {"referenceCategory": "PACKAGE-MANAGER", "referenceType": "purl"}
CPE_REFERENCE = {"referenceCategory": "SECURITY", "referenceType": "cpe23Type"}
DEBIAN_RELEASE_PATTERN = re.compile(r"^base-files=(\d+)", re.MULTILINE)
"""The major version of this essential package is the number of the Debian release."""
OPENSSL_BANNER_PATTERN = re.compile(rb"OpenSSL (\d+\.\d+\.\d+[a-z]*) +\d+ \w{3} \d{4}")
"""What `OpenSSL_version` returns: the version and the date of its release."""


@dataclass(frozen=True, slots=True, kw_only=True, order=True)
class SbomEntry:
    """An installed package; ``url`` is its purl, ``origin`` its source package.

    A program that no package manager lists also has an SPDX ``licence``, and the ``cpe`` name by
    which scanners find its vulnerabilities.
    """

    name: str
    version: str
    url: str
    origin: str = ""
    licence: str = ""
    cpe: str = ""


def parse_debian_packages(listing: str) -> list[SbomEntry]:
    """Parse lines of the form ``name=version=arch=source=source_version``."""
    release = DEBIAN_RELEASE_PATTERN.search(listing)
    distro = f"&distro=debian-{release[1]}" if release else ""
    entries = []
    for line in listing.splitlines():
        name, version, arch, source, source_version = line.split("=")
        url = f"{DEBIAN_PURL}{name}@{version}?arch={arch}{distro}"
        if (source, source_version) != (name, version):
            url += f"&upstream={quote(f'{source}@{source_version}', safe='')}"
        origin = f"{source} {source_version}"
        entries.append(SbomEntry(name=name, version=version, url=url, origin=origin))
    return sorted(entries)


def parse_requirements(lock: str) -> list[SbomEntry]:
    """Parse the ``name==version`` lines of a requirements file."""
    lines = (line for line in lock.splitlines() if "==" in line and line[:1].isalnum())
    pins = (line.split()[0].split("==") for line in lines)
    return sorted(
        SbomEntry(name=name, version=version, url=f"pkg:pypi/{name}@{version}")
        for name, version in pins
    )


def find_openssl(library: str, binaries: Iterable[bytes]) -> list[SbomEntry]:
    """Return the copies of OpenSSL in the compiled files of a Python library."""
    versions = {each.decode() for data in binaries for each in OPENSSL_BANNER_PATTERN.findall(data)}
    return [
        SbomEntry(
            name=f"openssl-{version}-in-{library}",
            version=version,
            url=f"pkg:generic/openssl@{version}",
            licence="Apache-2.0",
            cpe=f"cpe:2.3:a:openssl:openssl:{version}:*:*:*:*:*:*:*",
        )
        for version in sorted(versions)
    ]


def render_purl_list(entries: Iterable[SbomEntry]) -> str:
    """Return one package URL per line, for comparing two images."""
    return "".join(f"{entry.url}\n" for entry in sorted(entries, key=lambda e: e.url))


def render_spdx(title: str, version: str, entries: Iterable[SbomEntry], epoch: int) -> str:
    """Return an image's SBOM; ``version`` is the digest of its root file system."""
    return _render(f"{title} {version[:12]}", _image(title, version), version, list(entries), epoch)


def render_package_spdx(package: SbomEntry, entries: Iterable[SbomEntry], epoch: int) -> str:
    """Return the SBOM of a Debian package that bundles these libraries."""
    name = f"{package.name} {package.version}"
    return _render(name, _package(package), f"{package.url} {epoch}", list(entries), epoch)


def _render(
    name: str, root: dict[str, Any], build: str, listed: list[SbomEntry], epoch: int
) -> str:
    """Return an SPDX document, as JSON, which says that ``root`` contains the ``listed`` packages.

    ``root`` is the SPDX entry of the image or Debian package itself. ``build`` is hashed into the
    document's namespace URL to make it unique. ``epoch`` is the creation time, in Unix time.
    """
    created = datetime.fromtimestamp(epoch, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    digest = hashlib.sha256(render_purl_list(listed).encode() + build.encode()).hexdigest()
    packages = [root, *map(_package, listed)]
    relationships = [_contains(root["SPDXID"], _spdx_id(each)) for each in listed]
    debian = [each for each in listed if each.url.startswith(DEBIAN_PURL)]
    if base := next((each for each in debian if each.name == "base-files"), None):
        packages.append(_operating_system(base))
        relationships.append(_contains(root["SPDXID"], SYSTEM_SPDX_ID))
        relationships += (_contains(SYSTEM_SPDX_ID, _spdx_id(each)) for each in debian)
    document = {
        "spdxVersion": "SPDX-2.3",
        "dataLicense": "CC0-1.0",
        "SPDXID": "SPDXRef-DOCUMENT",
        "name": name,
        "documentNamespace": f"{SPDX_NAMESPACE}/tutti-{digest}",
        "creationInfo": {"created": created, "creators": ["Tool: edgectl"]},
        "documentDescribes": [root["SPDXID"]],
        "packages": packages,
        "relationships": relationships,
    }
    return json.dumps(document, indent=1) + "\n"


def _image(title: str, version: str) -> dict[str, Any]:
    return {
        "SPDXID": IMAGE_SPDX_ID,
        "name": title,
        "downloadLocation": "NOASSERTION",
        "filesAnalyzed": False,
        "checksums": [{"algorithm": "SHA256", "checksumValue": version}],
    }


def _operating_system(base_files: SbomEntry) -> dict[str, Any]:
    return {
        "SPDXID": SYSTEM_SPDX_ID,
        "name": "debian",
        "versionInfo": re.split(r"\D", base_files.version)[0],
        "downloadLocation": "NOASSERTION",
        "filesAnalyzed": False,
        "primaryPackagePurpose": "OPERATING-SYSTEM",
    }


def _package(entry: SbomEntry) -> dict[str, Any]:
    references = [{**PURL_REFERENCE, "referenceLocator": entry.url}]
    if entry.cpe:
        references.append({**CPE_REFERENCE, "referenceLocator": entry.cpe})
    fields = {
        "SPDXID": _spdx_id(entry),
        "name": entry.name,
        "versionInfo": entry.version,
        "downloadLocation": "NOASSERTION",
        "filesAnalyzed": False,
        "externalRefs": references,
    }
    source = {"sourceInfo": f"built package from: {entry.origin}"} if entry.origin else {}
    licence = {"licenseDeclared": entry.licence} if entry.licence else {}
    return fields | source | licence


def _contains(parent: str, child: str) -> dict[str, str]:
    return {"spdxElementId": parent, "relationshipType": "CONTAINS", "relatedSpdxElement": child}


def _spdx_id(entry: SbomEntry) -> str:
    """Return an SPDX ID, which may contain only letters, digits, dots and dashes."""
    kind = entry.url.split(":", 1)[1].split("/", 1)[0]
    safe = "".join(c if c.isalnum() or c in ".-" else "-" for c in entry.name)
    return f"SPDXRef-{kind}-{safe}"
