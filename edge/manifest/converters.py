"""Converters for structured manifest values: ports, volumes, labels, names, paths.

As in `edge.manifest.scalars`, each returns the value or raises ValueError.
"""

import ipaddress
import re

from edge import names
from edge.manifest import scalars
from edge.manifest.scalars import invalid_value_error, quote_value
from edge.model import Port, Serve, Tmpfs, Volume
from edge.placement import cdi, device_files, slot_kinds

PORT_MAX = 65535
HOST_NAME_MAX = 64  # Linux's own limit
PORTS_MAX = 128  # `edge.model.Workload.ports`

# `re` compiles these on first use: most manifests need only two or three.
_PORT = (
    r"(?a)(?:(?P<address>\d+\.[\d.]+|\[[0-9a-fA-F:.]+\]):)?"
    r"(?:(?P<host>\d{1,5}):)?(?P<container>\d{1,5})(?:/(?P<protocol>tcp|udp))?"
)
_RANGES = (
    r"(?a)(?P<address>(?:\d+\.[\d.]+|\[[0-9a-fA-F:.]+\]):)?"
    r"(?:(?P<host_first>\d{1,5})-(?P<host_last>\d{1,5}):)?"
    r"(?P<first>\d{1,5})-(?P<last>\d{1,5})(?P<protocol>/tcp|/udp)?"
)
_HOST = r"(?:[A-Za-z0-9.-]+|\[[0-9a-fA-F:]+\])"
_HTTP = rf"(?a)http://(?:{_HOST}|{_HOST}?:(?P<port>\d{{1,5}}))(?:/[!-~]*)?"
_TCP = rf"(?a){_HOST}?:(?P<port>\d{{1,5}})"
_DEVICE = r"/dev(?:/[A-Za-z0-9_.:+=@#,-]+)+"
_USER = r"[A-Za-z0-9_][A-Za-z0-9_.-]*(?::[A-Za-z0-9_][A-Za-z0-9_.-]*)?"
_VARIABLE = r"[A-Za-z0-9_][A-Za-z0-9_.:/@\[\]-]*"  # as in Logging:Level or hosts[0]
_SHELL_VARIABLE = r"\$[A-Za-z_][A-Za-z0-9_]*"
_OPTION = r"(?:size=[^,=]+|mode=[0-7]{3,4}|exec)"
_TMPFS = rf"(?a)(?P<target>[^:]*)(?::(?P<options>{_OPTION}(?:,{_OPTION})*))?"
_LABEL = r"[A-Za-z0-9](?:[A-Za-z0-9-]{0,61}[A-Za-z0-9])?"
_HOST_NAME = rf"{_LABEL}(?:\.{_LABEL})*"
_ALIAS = r"(?a)[A-Za-z0-9](?:[A-Za-z0-9_.-]*[A-Za-z0-9])?"
_DOTS = {".", ".."}
_MODES = {"": False, "rw": False, "ro": True}
_SERVED = re.compile(
    r"(?P<port>\d{1,5})(?::(?P<target>\d{1,5}))?(?:/(?P<protocol>tcp|udp))?", re.ASCII
)
_SERVED_ADVICE = 'write the port inside the container, 5432 or "53/udp", or map one: "80:8080"'
_PORT_ADVICE = 'write "8080:80", "8080:80/udp", "10.0.0.1:8080:80", "8000-8010:8000-8010" or 80'
_TMPFS_ADVICE = 'write "/run" or "/tmp/cache:size=64MiB,mode=1777,exec"'
_BY_NUMBER = r"/dev/(char|block)/"
_DEVICE_ADVICE = 'write "/dev/video0" or "/dev/serial/by-id/usb-stick:/dev/ttyUSB0"'
_VOLUME_ADVICE = 'write "name:/path/inside" or "/path/on/device:/path/inside:ro"'


def parse_name(value: object) -> str:
    """Return a valid name of a deployment, workload, site, volume or secret."""
    text = scalars.parse_text(value)
    if not names.is_name(text):
        raise invalid_value_error(text, f"a name is {names.NAME_RULE}")
    return text


def parse_site_pattern(value: object) -> str:
    """Return a valid site name, or a pattern such as ``shop-*``."""
    text = scalars.parse_text(value)
    if not re.fullmatch(names.SITE_PATTERN_SPELLING, text):
        raise invalid_value_error(text, f"a name is {names.NAME_RULE}; * matches any characters")
    return text


def parse_port(value: object) -> Port:
    """Parse a published port; a bare number is both the host and the container port."""
    if scalars.is_integer(value):
        number = _port_number(value, value)
        return Port(host=number, container=number)
    match = re.fullmatch(_PORT, value) if isinstance(value, str) else None
    if match is None:
        raise invalid_value_error(value, _PORT_ADVICE)
    container = _port_number(int(match["container"]), value)
    return Port(
        host=_port_number(int(match["host"] or container), value),
        container=container,
        protocol="udp" if match["protocol"] == "udp" else "tcp",
        address=_address(match["address"] or "", value),
    )


def parse_port_range(value: object) -> tuple[Port, ...]:
    """Return the ports of one ``ports`` item, such as ``"8000-8010:8000-8010/udp"``."""
    match = re.fullmatch(_RANGES, value) if isinstance(value, str) else None
    if match is None:
        return (parse_port(value),)
    targets = _range(match["first"], match["last"], value)
    host_ports = targets
    if match["host_first"]:
        host_ports = _range(match["host_first"], match["host_last"], value)
    if len(targets) != len(host_ports):
        raise invalid_value_error(value, f"cannot map {len(host_ports)} ports to {len(targets)}")
    pairs = zip(host_ports, targets, strict=True)
    prefix = match["address"] or ""
    suffix = match["protocol"] or ""
    return tuple(parse_port(f"{prefix}{host}:{number}{suffix}") for host, number in pairs)


def _range(first: str, last: str, value: object) -> range:
    low = _port_number(int(first), value)
    high = _port_number(int(last), value)
    if low > high:
        raise invalid_value_error(value, "a range must start with its lowest port")
    if high - low >= PORTS_MAX:
        advice = f'at most {PORTS_MAX} ports; network = "host" opens all ports'
        raise invalid_value_error(value, advice)
    return range(low, high + 1)


def _port_number(number: int, value: object) -> int:
    if not 1 <= number <= PORT_MAX:
        raise invalid_value_error(value, f"a port must be from 1 to {PORT_MAX}")
    return number


def _address(text: str, value: object) -> str:
    try:
        return text and str(ipaddress.ip_address(text.strip("[]")))
    except ValueError:
        raise invalid_value_error(value, _PORT_ADVICE) from None


def parse_service_port(value: object) -> Serve:
    """Return a port listed in ``serves``: 5432, ``"80:8080"`` or ``"53/udp"``."""
    if scalars.is_integer(value):
        return Serve(port=_port_number(value, value))
    match = _SERVED.fullmatch(value) if isinstance(value, str) else None
    if match is None:
        raise invalid_value_error(value, _SERVED_ADVICE)
    number = _port_number(int(match["port"]), value)
    target = _port_number(int(match["target"] or number), value)
    return Serve(
        port=number,
        protocol="udp" if match["protocol"] == "udp" else "tcp",
        target=0 if target == number else target,
    )


def parse_workload_ref(value: object) -> str:
    """Return a reference to a workload of another deployment: ``"shop/db"``."""
    text = scalars.parse_text(value, scalars.MAX_SHORT_TEXT_CHARS)
    deployment, slash, workload = text.partition("/")
    if not slash:
        advice = 'write "shop/db"; workloads of this deployment need not be listed'
        raise invalid_value_error(text, advice)
    for part in (deployment, workload):
        if not names.is_name(part):
            problem = f"{quote_value(part)} is invalid, a name is {names.NAME_RULE}"
            raise invalid_value_error(text, f'{problem}; write "shop/db"')
    return text


def parse_volume(value: object) -> Volume:
    """Return a volume: ``"data:/var/lib/x"`` or ``"/path/on/device:/in:ro,create"``."""
    text = scalars.parse_text(value)
    source, _, rest = text.partition(":")
    target, _, mode = rest.partition(":")
    *options, last = mode.split(",")
    is_created = last == "create" and source.startswith("/")
    mode = ",".join(options) if is_created else mode
    if not target or mode not in _MODES:
        raise invalid_value_error(text, _VOLUME_ADVICE)
    if source.startswith((".", "~")):
        raise invalid_value_error(text, 'a host path must be absolute: "/srv/data:/data"')
    if not source.startswith("/") and not names.is_name(source):
        raise invalid_value_error(text, f"a volume's name is {names.NAME_RULE}")
    return Volume(
        source=parse_path(source) if source.startswith("/") and source != "/" else source,
        target=parse_path(target),
        read_only=_MODES[mode],
        create=is_created,
    )


def parse_tmpfs(value: object) -> Tmpfs:
    """Return a tmpfs mount: ``"/run"`` or ``"/cache:size=64MiB,mode=1777"``."""
    match = re.fullmatch(_TMPFS, scalars.parse_text(value))
    if match is None:
        raise invalid_value_error(value, _TMPFS_ADVICE)
    options = dict(each.partition("=")[::2] for each in (match["options"] or "").split(","))
    size = options.get("size")
    return Tmpfs(
        target=parse_path(match["target"]),
        size=scalars.size_parser(1)(size) if size else 0,
        mode=int(options.get("mode", "0"), 8),
        exec="exec" in options,
    )


def parse_unix_group(value: object) -> str:
    """Return a group name or group id inside the container."""
    if scalars.is_integer(value) and value >= 0:
        return str(value)
    text = scalars.parse_text(value, scalars.MAX_SHORT_TEXT_CHARS)
    if ":" in text or not re.fullmatch(_USER, text):
        raise invalid_value_error(text, 'write a group such as "video" or 44')
    return text


def parse_hostname(value: object) -> str:
    """Return a host name: dot-separated labels of letters, digits and hyphens."""
    text = scalars.parse_text(value, HOST_NAME_MAX)
    if not re.fullmatch(_HOST_NAME, text.replace("@{node}", "n")):
        raise invalid_value_error(text, 'write a host name such as "camera"')
    return text


def parse_ip_address(value: object) -> str:
    """Return an IP address in canonical form."""
    text = scalars.parse_text(value, HOST_NAME_MAX)
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        raise invalid_value_error(text, 'write an address such as "192.0.2.10"') from None


def parse_dns_alias(value: object) -> str:
    """Return a DNS alias; unlike a workload name it may contain ``_``."""
    text = scalars.parse_text(value, HOST_NAME_MAX)
    if not re.fullmatch(_ALIAS, text) or text.isdecimal() or text == "localhost":
        raise invalid_value_error(
            text, 'write a name that programs look up in DNS, such as "home_db"'
        )
    return text


def parse_network_name(value: object) -> str:
    """Return the name of one of a deployment's networks."""
    text = scalars.parse_text(value, scalars.MAX_SHORT_TEXT_CHARS)
    if not text or not text.isprintable():
        raise invalid_value_error(text, 'write a name such as "backend"')
    return text


def parse_path(value: object) -> str:
    """Return a normalised absolute path other than ``/``."""
    text = scalars.parse_text(value)
    steps = text.split("/")
    is_absolute = len(steps) > 1 and not steps[0] and all(steps[1:])
    is_normalised = is_absolute and not _DOTS.intersection(steps)
    if not is_normalised or not text.isprintable():
        raise invalid_value_error(text, 'write the whole path from /, without ".", ".." or "//"')
    return text


def parse_working_folder(value: object) -> str:
    """Return a normalised absolute path, which may be ``/``."""
    return "/" if value == "/" else parse_path(value)


def parse_label(value: object) -> tuple[str, str]:
    """Parse a label such as ``"role=sensor"`` into key and value; ``fact.*`` is allowed."""
    key, equals, label_text = scalars.parse_text(value).partition("=")
    is_valid = names.LABEL_KEY.fullmatch(key) and names.LABEL_VALUE.fullmatch(label_text)
    if not equals or not is_valid:
        raise invalid_value_error(value, 'write a label such as "role=sensor"')
    return key, label_text


def parse_every_setting(value: object) -> str:
    """Parse ``every``, which runs one replica per matching device or per site.

    The value is a label ``"key=value"``, ``"site"``, or ``"*"`` for all devices.
    """
    if value == "all":
        raise invalid_value_error(value, 'write "*" for all devices, "site" for one in each site')
    if value not in (slot_kinds.ONE_REPLICA_PER_DEVICE, slot_kinds.ONE_REPLICA_PER_SITE):
        parse_label(value)
    return str(value)


def parse_user(value: object) -> str:
    """Return a container user: a name or uid, optionally with a group."""
    text = scalars.parse_text(value, scalars.MAX_SHORT_TEXT_CHARS)
    if not re.fullmatch(_USER, text):
        raise invalid_value_error(text, 'write a user such as "1000", "app" or "app:app"')
    return text


def parse_env_name(value: object) -> str:
    """Validate the name of an environment variable."""
    text = scalars.parse_text(value, scalars.MAX_SHORT_TEXT_CHARS)
    if not re.fullmatch(_VARIABLE, text):
        raise invalid_value_error(text, "use letters, digits and _")
    return text


def parse_secret_variable(value: object) -> str:
    """Parse the environment variable that receives a secret, such as ``"$DB_PASSWORD"``.

    The name must be valid in a shell, because a shell sets the variable.
    """
    text = scalars.parse_text(value, scalars.MAX_SHORT_TEXT_CHARS)
    if not re.fullmatch(_SHELL_VARIABLE, text):
        raise invalid_value_error(text, 'write a variable such as "$DB_PASSWORD", or a path')
    return text


def parse_env_value(value: object) -> str:
    """Return an environment variable's value, which must be text; see `as_written` for numbers."""
    if isinstance(value, (bool, int, float)):
        advice = f'environment values must be strings, write "{quote_value(value)}"'
        raise invalid_value_error(value, advice)
    return scalars.parse_text(value)


def parse_command_argument(value: object) -> str:
    """Validate one argument of a container's command; it must be a string."""
    if isinstance(value, (bool, int, float)):
        raise invalid_value_error(value, f'arguments must be strings, write "{quote_value(value)}"')
    return scalars.parse_text(value)


def parse_device_file_path(value: object) -> str:
    """Return a CDI name, or a device mapping in the canonical form of `device_files`."""
    text = scalars.parse_text(value)
    if cdi.is_name(text):
        return text
    if not text.startswith("/"):
        advice = 'write a path such as "/dev/video0", or a CDI name such as "nvidia.com/gpu=all"'
        raise invalid_value_error(text, advice)
    mapping = device_files.parse_mapping(text)
    for device_path in (mapping.source, mapping.inside):
        if not re.fullmatch(_DEVICE, parse_path(device_path)):
            raise invalid_value_error(text, _DEVICE_ADVICE)
    if re.match(_BY_NUMBER, mapping.source):
        raise invalid_value_error(text, "numbers can change; write the device file's name")
    return device_files.format_mapping(mapping)


def parse_http_probe(value: object) -> str:
    """Return the URL of an HTTP probe; an empty host means the container."""
    text = scalars.parse_text(value)
    match = re.fullmatch(_HTTP, text)
    if match is None:
        raise invalid_value_error(text, 'write an address such as "http://:80/healthz"')
    if match["port"]:
        _port_number(int(match["port"]), text)
    return text


def parse_tcp_probe(value: object) -> str:
    """Return the address of a TCP probe; an empty host means the container."""
    text = scalars.parse_text(value, scalars.MAX_SHORT_TEXT_CHARS)
    match = re.fullmatch(_TCP, text)
    if match is None:
        raise invalid_value_error(text, 'write ":80" or "host:80"')
    _port_number(int(match["port"]), text)
    return text
