"""Save and load a lab's definition (``lab.json``), and recover from a damaged file.

The file holds the name, the subnet and the nodes; `edge.tools.lab.layout` derives the rest. Loading
rejects a damaged file. `edgectl lab down` then finds the machines from the names of namespaces and
folders.
"""

from contextlib import suppress
from dataclasses import replace
from ipaddress import IPv4Network
from pathlib import Path

import msgspec

from edge.errors import LabError, StoreError
from edge.tools.lab import layout
from edge.tools.lab.layout import LabLayout, NodeSpec
from edge.util import decoding, files
from edge.util.units import KIB

MAX_LAB_RECORD_BYTES = 64 * KIB  # 220 nodes with the longest site names fit three times
NETNS_DIR = Path("/run/netns")
# Size limit of /run/tutti/<lab>.home, which names the folder that owns a lab name.
MAX_OWNER_FILE_BYTES = 4096


class LabRecord(
    msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True
):
    """The contents of ``lab.json``. ``version`` increases when the format changes."""

    version: int
    name: str
    subnet: str
    nodes: tuple[tuple[str, str], ...]
    servers: tuple[str, ...] = ()
    clients: tuple[tuple[str, str], ...] = ()
    profile: str | None = None
    proxied_site: str | None = None
    is_encrypted: bool = False


LAB_FILE_FORMAT_VERSION = 1


def save_lab(lab: LabLayout) -> None:
    """Write the lab's definition to ``lab.json``, durably."""
    record = LabRecord(
        version=LAB_FILE_FORMAT_VERSION,
        name=lab.name,
        subnet=str(lab.subnet),
        nodes=tuple((node.name, node.site) for node in lab.node_specs),
        servers=lab.servers,
        clients=tuple((client.name, client.site) for client in lab.client_specs),
        profile=lab.profile,
        proxied_site=lab.proxied_site,
        is_encrypted=lab.is_encrypted,
    )
    files.write(lab.definition_file, msgspec.json.encode(record))


def load_lab(name: str, home: Path) -> LabLayout | None:
    """Return the lab called ``name``, or None if it does not exist.

    Raises:
        LabError: the record is damaged.
    """
    layout.check_lab_name(name)
    path = home / name / "lab.json"
    try:
        content = files.read(path, at_most=MAX_LAB_RECORD_BYTES)
        return None if content is None else _decode(content, name, home)
    except (StoreError, *decoding.DECODE_ERRORS) as error:
        advice = f"remove the lab with `edgectl lab down --name {name}`"
        raise LabError(f"cannot read {path}: {error}; {advice}") from error


def list_labs(home: Path) -> tuple[str, ...]:
    """Return the names of the labs that have a ``lab.json``, damaged or not."""
    return tuple(sorted(path.parent.name for path in home.glob("*/lab.json")))


def used_subnets(home: Path) -> tuple[IPv4Network, ...]:
    """Return the subnets of all labs whose ``lab.json`` can be read."""
    networks = []
    for name in list_labs(home):
        with suppress(LabError):
            lab = load_lab(name, home)
            networks += [lab.subnet] if lab else []
    return tuple(networks)


def default_lab_name(current: str, home: Path) -> str:
    """Return the lab that a command without ``--name`` refers to.

    That is the lab named like the current context, else the one with the default name,
    else the only one.

    Raises:
        LabError: there are several, and none of these rules applies.
    """
    labs = list_labs(home)
    for candidate in (current, layout.DEFAULT_LAB_NAME):
        if candidate in labs:
            return candidate
    if len(labs) > 1:
        raise LabError(f"cannot choose a lab: several exist ({', '.join(labs)}); add --name")
    return labs[0] if labs else layout.DEFAULT_LAB_NAME


def layout_of_crashed_lab(name: str, home: Path) -> LabLayout:
    """Return a layout with every machine that a crashed lab may have left behind.

    It combines ``lab.json`` with the existing namespaces and folders. The subnet may be wrong, but
    the machine names are right.
    """
    try:
        recorded = load_lab(name, home)
    except LabError:
        recorded = None
    nodes = {node.name: node for node in recorded.node_specs} if recorded else {}
    traces = _leftover_machines(name, home) | set(recorded.servers if recorded else ())
    servers = tuple(each for each in layout.OPTIONAL_SERVER_IP_OCTETS if each in traces)
    for node_name in sorted(filter(layout.NODE_NAME_PATTERN.fullmatch, traces)):
        nodes.setdefault(node_name, NodeSpec(name=node_name, site=layout.DEFAULT_SITE))
    if not nodes:
        nodes["n1"] = NodeSpec(name="n1", site=layout.DEFAULT_SITE)
    subnet = str(recorded.subnet) if recorded else layout.DEFAULT_SUBNET
    lab = layout.build_lab_layout(name, subnet, tuple(nodes.values()), home, servers)
    clients = sorted(filter(layout.CLIENT_NAME_PATTERN.fullmatch, traces))
    return replace(lab, client_specs=tuple(NodeSpec(name=each, site="") for each in clients))


def reserve_lab_name(lab: LabLayout) -> None:
    """Reserve the lab's name on this host for its state folder.

    Namespaces and sockets are host-wide, but state folders are configurable. Two labs
    with the same name in different folders would destroy each other.

    Raises:
        LabError: the name belongs to another folder that still exists.
    """
    check_lab_name_available(lab)
    files.write(_claim_path(lab), bytes(lab.folder))


def check_lab_name_available(lab: LabLayout) -> None:
    """Raise `LabError` if a lab in another state folder already uses this lab's name."""
    owner = files.read(_claim_path(lab), at_most=MAX_OWNER_FILE_BYTES)
    if owner is None or owner == bytes(lab.folder):
        return
    folder = Path(owner.decode(errors="replace"))
    if folder.exists():
        problem = f"cannot use the lab name {lab.name}: it belongs to {folder}, another lab"
        raise LabError(f"{problem}; use --name, or EDGE_LAB_HOME={folder.parent}")


def release_lab_name(lab: LabLayout) -> None:
    files.remove(_claim_path(lab))


def _claim_path(lab: LabLayout) -> Path:
    return layout.RUN_DIR / f"{lab.name}.home"


def _decode(content: bytes, name: str, home: Path) -> LabLayout:
    record = msgspec.json.decode(content, type=LabRecord)
    if record.version != LAB_FILE_FORMAT_VERSION or record.name != name:
        raise StoreError(f"wrong lab name ({record.name}) or format version ({record.version})")
    nodes = tuple(NodeSpec(name=node, site=site) for node, site in record.nodes)
    if not all(layout.NODE_NAME_PATTERN.fullmatch(spec.name) for spec in nodes):
        raise StoreError("lab.json has an invalid node name; expected n1, n2, …")
    if not set(record.servers) <= layout.OPTIONAL_SERVER_IP_OCTETS.keys():
        raise StoreError("lab.json lists an unknown server machine")
    clients = tuple(NodeSpec(name=client, site=site) for client, site in record.clients)
    if not all(layout.CLIENT_NAME_PATTERN.fullmatch(spec.name) for spec in clients):
        raise StoreError("lab.json has an invalid client name; expected c1, c2, …")
    if record.profile not in {None, *layout.PROFILES}:
        raise StoreError("lab.json names an unknown profile")
    lab = layout.build_lab_layout(name, record.subnet, nodes, home, record.servers)
    return replace(
        lab,
        client_specs=clients,
        profile=record.profile,
        proxied_site=record.proxied_site,
        is_encrypted=record.is_encrypted,
    )


def _leftover_machines(name: str, home: Path) -> set[str]:
    """Return the names of machines that have a namespace or a folder."""
    folders = (home / name / "machines", layout.RUN_DIR / name)
    names = {entry.name for folder in folders for entry in folder.glob("*")}
    namespaces = (entry.name.partition("-") for entry in NETNS_DIR.glob("*"))
    return names | {machine for lab, _, machine in namespaces if lab == name}
