"""Decides which CDI names Podman can resolve, from the text of the spec files.

Podman's API does not list them, and it skips an unusable spec with only a debug message. Only a
spec's version, kind and device names are read here; Podman validates the rest at container start.
Devices have no YAML library, so YAML must be in block style, as generators write it.
"""

import posixpath
import re
from collections.abc import Mapping

import msgspec

from edge.placement import cdi

Version = tuple[int, ...]
FIRST_PODMAN_BY_CDI_VERSION: Mapping[Version, Version] = {
    (0, 4): (4, 1),
    (0, 5): (4, 3),
    (0, 6): (4, 7),
    (0, 7): (5, 1),
    (0, 8): (5, 2),
    (1, 0): (5, 5),
    (1, 1): (6, 0),
}
"""From the CDI library in each Podman release's go.mod. Later CDI versions count as the last."""
NVIDIA_OLD_FORMAT_OPTION = "--feature-flag no-additional-gids-for-device-nodes"
_FIELD_OF_0_7 = re.compile(r'(?:^[ -]*|")(additionalGids|intelRdt)"? *:', re.MULTILINE)
_YAML_ENTRY = re.compile(r"""( *)(-(?: +|$))?(?:["']?(\w+)["']? *:(?:\s+|$))?(.*)""")


class _Device(msgspec.Struct, frozen=True):
    name: str


class CdiSpec(msgspec.Struct, frozen=True, rename="camel"):
    """The fields of a spec file that determine its CDI names."""

    cdi_version: str
    kind: str
    devices: tuple[_Device, ...]

    @property
    def names(self) -> list[str]:
        """Return the fully qualified name of each device."""
        return [f"{self.kind}={each.name}" for each in self.devices]


def resolve_names(texts: Mapping[str, str], podman_version: str) -> tuple[list[str], list[str]]:
    """Return the usable CDI names and the problems found, given the text at each spec's path."""
    problems = []
    paths: dict[tuple[str, str], str] = {}
    conflicts = set()
    for path, text in sorted(texts.items()):
        try:
            spec = parse_spec(text)
        except ValueError as error:
            problems.append(f"cannot read {path}: {error}; generate it again, or remove it")
            continue
        if problem := _version_problem(spec, text, podman_version):
            problems.append(f"{path} ({spec.kind}) {problem}")
            continue
        for name in spec.names:
            # One folder overrides the other, but Podman drops a name that a folder has twice.
            first = paths.setdefault((posixpath.dirname(path), name), path)
            if first != path:
                conflicts.add(name)
                problems.append(f"{first} and {path} both define {spec.kind}; remove one of them")
    return sorted({name for _, name in paths} - conflicts), [*dict.fromkeys(problems)]


def parse_spec(text: str) -> CdiSpec:
    """Parse a spec in JSON or block-style YAML; raise `ValueError` if it is invalid."""
    try:
        if text.lstrip().startswith("{"):
            spec = msgspec.json.decode(text, type=CdiSpec)
        else:
            spec = msgspec.convert(_scan_yaml(text), CdiSpec)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise ValueError(f"not a CDI spec in JSON or block-style YAML ({error})") from error
    if not _parse_version(spec.cdi_version):
        raise ValueError(f"cdiVersion {spec.cdi_version[:20]!r} is not a version such as 0.5.0")
    if invalid := [name for name in spec.names if not cdi.is_name(name)]:
        raise ValueError(f"{invalid[0][:64]!r} is not a valid CDI name")
    if len(set(spec.names)) < len(spec.names):
        raise ValueError("two devices have the same name")
    return spec


def _scan_yaml(text: str) -> dict[str, object]:
    """Return the top-level scalars of a YAML document, and those of each item of ``devices``."""
    fields: dict[str, object] = {}
    devices: list[dict[str, str]] = []
    section, dash_column, key_column = "", 0, 0
    for line in text.splitlines():
        entry = _YAML_ENTRY.match(re.sub(r"(?:^|\s)#.*", "", line).rstrip())
        assert entry  # noqa: S101 - every part of the pattern is optional
        indent, dash, key, value = entry.groups("")
        value = value.strip("\"'")
        if key and not indent and not dash:
            section = key
            fields[key] = devices if key == "devices" and value in {"", "[]"} else value
        elif section == "devices":
            if dash and (not devices or len(indent) == dash_column):
                devices.append({})
                dash_column, key_column = len(indent), 0
            if key and devices and key_column in {0, len(indent + dash)}:
                key_column = len(indent + dash)
                devices[-1][key] = value
    return fields


def _version_problem(spec: CdiSpec, text: str, podman_version: str) -> str:
    """Return why Podman rejects a spec's version, with a remedy, or ""."""
    version = declared = _parse_version(spec.cdi_version)
    # Podman rejects unknown fields, even if cdiVersion was lowered.
    if field := _FIELD_OF_0_7.search(text):
        version = max(version, (0, 7))
    table = FIRST_PODMAN_BY_CDI_VERSION
    needed = next((table[each] for each in table if each >= version), max(table.values()))
    podman = _parse_version(podman_version)
    if not podman or podman >= needed:
        return "" if version == declared else "has fields of CDI 0.7.0; set its cdiVersion to 0.7.0"
    remedy = f"upgrade Podman to {_format_version(needed)} or later"
    if supported := [each for each in table if table[each] <= podman]:
        remedy += f", or generate the spec for CDI {_format_version(max(supported))}"
        if spec.kind.startswith("nvidia.com/"):
            remedy += f" with `nvidia-ctk cdi generate {NVIDIA_OLD_FORMAT_OPTION}`"
    used = f"CDI {_format_version(version)}"
    if field and version != declared:
        used = f"the field {field[1]} of {used}"
    return f"uses {used}, too new for Podman {podman_version}; {remedy}"


def _parse_version(text: str) -> Version:
    """Return the major and minor number of a version, or () if the text is not one."""
    match = re.match(r"v?(\d{1,4})\.(\d{1,4})\.\d", text)
    return tuple(map(int, match.groups())) if match else ()


def _format_version(version: Version) -> str:
    return f"{version[0]}.{version[1]}.0"
