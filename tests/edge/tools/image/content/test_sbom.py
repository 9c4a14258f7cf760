"""The software bill of materials of an image."""

import json
from urllib.parse import parse_qs, urlsplit

from edge.tools.image.content import sbom

DEBIAN = """\
zlib1g=1:1.2.13=amd64=zlib=1:1.2.13
base-files=12.4=amd64=base-files=12.4
"""
LOCK = """\
msgspec==0.22.0 \\
    --hash=sha256:aa \\
    --hash=sha256:bb
cffi==2.1.1 ; platform_python_implementation != 'PyPy' \\
    --hash=sha256:cc
"""
ENTRIES = [*sbom.parse_debian_packages(DEBIAN), *sbom.parse_requirements(LOCK)]


def test_debian_packages_name_their_source_package():
    """A search for a vulnerable source must find every package built from it."""
    first, second = sbom.parse_debian_packages(DEBIAN)
    assert (first.name, second.name) == ("base-files", "zlib1g")
    assert second.origin == "zlib 1:1.2.13"
    assert first.url == "pkg:deb/debian/base-files@12.4?arch=amd64&distro=debian-12"
    qualifiers = parse_qs(urlsplit(second.url).query)
    assert qualifiers == {"arch": ["amd64"], "distro": ["debian-12"], "upstream": ["zlib@1:1.2.13"]}


def test_trivy_finds_the_system_and_the_source_packages():
    """The prefixes are those of Trivy's pkg/sbom/spdx."""
    document = json.loads(sbom.render_spdx("Tutti", "ab" * 32, ENTRIES, 0))
    packages = {each["SPDXID"]: each for each in document["packages"]}
    (system,) = (each for each in packages if each.startswith("SPDXRef-OperatingSystem"))
    assert (packages[system]["name"], packages[system]["versionInfo"]) == ("debian", "12")
    links = (each for each in document["relationships"] if each["spdxElementId"] == system)
    assert [packages[each["relatedSpdxElement"]]["sourceInfo"] for each in links] == [
        "built package from: base-files 12.4",
        "built package from: zlib 1:1.2.13",
    ]


def test_package_urls_name_the_installed_debian_release():
    entries = sbom.parse_debian_packages(DEBIAN.replace("12.4", "13.8+deb13u1"))
    assert {each.url.split("&")[1] for each in entries} == {"distro=debian-13"}


def test_parses_requirements_without_hashes_and_markers():
    assert [e.url for e in sbom.parse_requirements(LOCK)] == [
        "pkg:pypi/cffi@2.1.1",
        "pkg:pypi/msgspec@0.22.0",
    ]


def test_purl_list_is_sorted_and_complete():
    lines = sbom.render_purl_list(reversed(ENTRIES)).splitlines()
    assert lines == sorted(lines)
    assert len(lines) == 4


def test_spdx_document_is_complete_and_reproducible():
    text = sbom.render_spdx("Tutti", "ab" * 32, ENTRIES, 0)
    assert text == sbom.render_spdx("Tutti", "ab" * 32, ENTRIES, 0)
    document = json.loads(text)
    assert document["spdxVersion"] == "SPDX-2.3"
    assert document["creationInfo"]["created"] == "1970-01-01T00:00:00Z"
    names = {each["SPDXID"] for each in document["packages"]}
    assert len(names) == len(document["packages"]) == 6
    assert {each["relatedSpdxElement"] for each in document["relationships"]} < names


def test_different_contents_get_a_different_namespace():
    """Required by SPDX 2.3, section 6.5."""
    one = json.loads(sbom.render_spdx("Tutti", "ab" * 32, ENTRIES, 0))
    other = json.loads(sbom.render_spdx("Tutti", "ab" * 32, ENTRIES[:2], 0))
    assert one["documentNamespace"] != other["documentNamespace"]
