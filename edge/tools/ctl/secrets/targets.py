"""Resolves ``--site``, ``--node`` and the names of files to the values of a secret."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec import Struct

from edge.errors import ConfigError
from edge.names import is_name, matches_site
from edge.secrets import secret_values
from edge.tools.ctl.fleet.approval import EnrolledDevice
from edge.tools.ctl.output.exits import not_found
from edge.tools.ctl.secrets import sealed
from edge.trust import Ledger
from edge.util.text_utils import join_truncated

TARGET_NOUNS = {"site": "site", "node": "device"}


class ValueSelector(Struct, frozen=True):
    """The values of one secret that a command is about."""

    secret: str
    per: str = ""
    """Either "site" or "node"; "" selects the fleet-wide value."""
    patterns: Sequence[str] = ()

    def select(self, known: Collection[str]) -> list[str]:
        """Return the values' full names. Only patterns are limited to the ``known`` targets."""
        if not self.per:
            return [self.secret]
        targets: set[str] = set()
        for pattern in self.patterns:
            if "*" not in pattern:
                targets.add(pattern)
            elif matching := [each for each in known if matches_site([pattern], each)]:
                targets.update(matching)
            else:
                there = f"; there are {join_truncated(sorted(known))}" if known else ""
                raise not_found(f"no {TARGET_NOUNS[self.per]} matches {pattern!r}{there}")
        return [secret_values.value_name(self.secret, self.per, each) for each in sorted(targets)]

    def require_per(self, per: str) -> None:
        """Raise if no device would use these values, because the secret has another ``per``."""
        if per and per != self.per:
            problem = f"secret {self.secret} has a value for each {TARGET_NOUNS[per]}"
            raise ConfigError(f"{problem}: name one with --{per}")


def parse_selector(secret: str, sites: Sequence[str], nodes: Sequence[str]) -> ValueSelector:
    """Return the selector for a command's options."""
    if sites and nodes:
        raise ConfigError("cannot use --site with --node: a secret differs by only one of them")
    if not (sites or nodes):
        return ValueSelector(secret)
    selector = ValueSelector(secret, "site" if sites else "node", sites or nodes)
    for pattern in selector.patterns:
        if not is_name(pattern.replace("*", "x")):
            advice = "write one name, or a pattern such as 'shop-*'; repeat the option for more"
            raise ConfigError(f"cannot use --{selector.per} {pattern!r}: {advice}")
    return selector


def enrolled_targets(devices: Iterable[EnrolledDevice], per: str) -> set[str]:
    """Return the names of the devices, or of their sites."""
    return {device.name if per == "node" else device.site for device in devices}


def is_own_value(name: str, device: EnrolledDevice) -> bool:
    """Return whether a value is the fleet's, the device's, or that of the device's signed site."""
    secret, per, _ = secret_values.split_value_name(name)
    return name == secret_values.value_on_device(secret, per, device.site, device.name)


def holders_of_newest(
    ledger: Ledger, name: str, members: Mapping[str, EnrolledDevice]
) -> list[EnrolledDevice]:
    """Return the members that have a value's newest version. ``members`` is keyed by name."""
    heads = ledger.secrets[name]
    newest = sealed.newest_secret_version(heads)
    named = (members[e] for e in sealed.devices_with_newest_version(ledger, name) if e in members)
    return [device for device in named if heads.get(device.id, 0) >= newest]


def describe_moved_holders(ledger: Ledger, members: Mapping[str, EnrolledDevice]) -> Iterator[str]:
    """Yield a warning for each device that knows the current value of a site that it has left."""
    for name in sorted(ledger.secrets):
        for device in holders_of_newest(ledger, name, members):
            if not is_own_value(name, device):
                problem = f"{device.name} is now at {device.site}, but can still read {name}"
                yield f"warning: {problem}; rotate it with `{secret_values.set_command(name)}`"


def infer_per(names: Collection[str], all_sites: set[str], all_nodes: set[str]) -> str:
    """Return whether files are named after sites or devices, for a secret without a ``per`` yet."""
    sites = len(all_sites.intersection(names))
    nodes = len(all_nodes.intersection(names))
    if sites == nodes:
        problem = f"cannot tell whether {join_truncated(names)} are sites or devices"
        raise ConfigError(f"{problem}: see `edgectl get nodes`, and add --site '*' or --node '*'")
    return "site" if sites > nodes else "node"


def select_files(
    selector: ValueSelector, files: dict[str, bytes], known: Collection[str]
) -> dict[str, bytes]:
    """Return the selected files' contents by value name; raise if a name may be misspelt."""
    targets = {name: secret_values.split_value_name(name)[2] for name in selector.select(files)}
    if absent := [each for each in targets.values() if each not in files]:
        raise not_found(f"the folder has no file for {join_truncated(absent)}; no value was set")
    if unknown := [e for e in targets.values() if e not in known and e not in selector.patterns]:
        problem = f"there is no {TARGET_NOUNS[selector.per]} {join_truncated(unknown)}"
        advice = f"rename the files, or select some with --{selector.per}"
        raise not_found(f"{problem}; no value was set: {advice}")
    return {name: files[target] for name, target in targets.items()}


def describe_values(names: Sequence[str]) -> str:
    """Name the values of one secret in a few words: ``shop/key (sites a, b and 7 more)``."""
    if len(names) == 1:
        return names[0]
    secret, per, _ = secret_values.split_value_name(names[0])
    targets = join_truncated(secret_values.split_value_name(name)[2] for name in names)
    return f"{secret} ({TARGET_NOUNS[per]}s {targets})"


def describe_missing(names: Iterable[str]) -> dict[str, str]:
    """Map a description of each secret's missing values to the command that sets them."""
    groups = secret_values.group_by_secret(names).values()
    return {describe_values(group): secret_values.set_command(*group) for group in groups}
