"""Converters for ports, volumes, labels, names and paths."""

from collections.abc import Callable

import pytest

from edge.manifest import converters
from edge.model import Port, Serve, Tmpfs, Volume


def refusal(convert: Callable[[object], object], value: object) -> str:
    """Return the error message of a converter."""
    with pytest.raises(ValueError, match=r"^cannot ") as caught:
        convert(value)
    return str(caught.value)


@pytest.mark.parametrize(
    ("text", "port"),
    [
        ("8080:80", Port(host=8080, container=80)),
        ("8080:80/udp", Port(host=8080, container=80, protocol="udp")),
        ("10.0.0.1:8080:80", Port(host=8080, container=80, address="10.0.0.1")),
        ("[::1]:8080:80", Port(host=8080, container=80, address="::1")),
        ("10.0.0.1:80", Port(host=80, container=80, address="10.0.0.1")),
        ("80", Port(host=80, container=80)),
        (80, Port(host=80, container=80)),
    ],
)
def test_parses_a_port(text: object, port: Port) -> None:
    assert converters.parse_port(text) == port


@pytest.mark.parametrize(
    "value", ["", "a:b", "80/sctp", "8000-8010:80", "1:2:3", "10.0.0.300:1:2", True, 8.5, "٨:1"]
)
def test_rejects_an_invalid_port(value: object) -> None:
    assert '"8080:80/udp"' in refusal(converters.parse_port, value)


@pytest.mark.parametrize(
    ("text", "first", "last"),
    [
        ("8000-8010:9000-9010/udp", "8000:9000/udp", "8010:9010/udp"),
        ("8000-8010", 8000, 8010),
        ("10.0.0.1:80-90:80-90", "10.0.0.1:80:80", "10.0.0.1:90:90"),
    ],
)
def test_expands_a_port_range(text: str, first: object, last: object) -> None:
    result = converters.parse_port_range(text)
    assert (len(result), result[0]) == (11, converters.parse_port(first))
    assert result[-1] == converters.parse_port(last)


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("8000-8010:80", "8080:80"),
        ("8000-8010:80-81", "cannot map 11 ports to 2"),
        ("90-80", "must start with its lowest"),
        ("10000-20000/udp", 'network = "host"'),
        ("65000-70000", "from 1 to 65535"),
    ],
)
def test_rejects_an_invalid_port_range(text: str, advice: str) -> None:
    assert advice in refusal(converters.parse_port_range, text)


def test_parses_a_tmpfs_mount() -> None:
    assert converters.parse_tmpfs("/run") == Tmpfs(target="/run")
    cache = Tmpfs(target="/c", size=2**26, mode=0o1770, exec=True)
    assert converters.parse_tmpfs("/c:size=64MiB,mode=1770,exec") == cache


@pytest.mark.parametrize(
    "value", ["run", "/run:", "/run:64MiB", "/run:size=", "/run:mode=999", "/run:exec=1"]
)
def test_rejects_an_invalid_tmpfs_mount(value: str) -> None:
    refusal(converters.parse_tmpfs, value)


def test_groups_are_names_or_numbers() -> None:
    assert (converters.parse_unix_group("video"), converters.parse_unix_group(44)) == (
        "video",
        "44",
    )
    for wrong in ("video:x", "", True, -1):
        assert "write" in refusal(converters.parse_unix_group, wrong)


@pytest.mark.parametrize("value", ["", "-a", "a_b", "a..b", "a" * 65])
def test_rejects_an_invalid_host_name(value: str) -> None:
    refusal(converters.parse_hostname, value)


@pytest.mark.parametrize("value", [0, 65536, "0:80", "80:65536", "99999"])
def test_rejects_a_port_out_of_range(value: object) -> None:
    assert "from 1 to 65535" in refusal(converters.parse_port, value)


@pytest.mark.parametrize(
    ("text", "volume"),
    [
        ("data:/var/lib/x", Volume(source="data", target="/var/lib/x")),
        ("/host/path:/in:ro", Volume(source="/host/path", target="/in", read_only=True)),
        ("data:/in:rw", Volume(source="data", target="/in")),
        ("/:/host:ro", Volume(source="/", target="/host", read_only=True)),
    ],
)
def test_parses_a_volume(text: str, volume: Volume) -> None:
    assert converters.parse_volume(text) == volume


@pytest.mark.parametrize(
    "value",
    ["data", "data:", "data:/in:rx", "Data:/in", "data:in", "/a/../b:/in",
     "a:/in/", "a:/", "./a:/in", "/a:/in\x1b[2J", 5],
)  # fmt: skip
def test_rejects_an_invalid_volume(value: object) -> None:
    assert refusal(converters.parse_volume, value)


@pytest.mark.parametrize("text", ["role=sensor", "fact.arch=arm64", "a/b=", "x=1.2"])
def test_parses_a_label(text: str) -> None:
    assert "=".join(converters.parse_label(text)) == text


@pytest.mark.parametrize("text", ["role", "=x", "Role=x", "role=a b", "role=a=b", "*"])
def test_rejects_an_invalid_label(text: str) -> None:
    assert '"role=sensor"' in refusal(converters.parse_label, text)


@pytest.mark.parametrize("text", ["*", "role=sensor"])
def test_every_accepts_a_label_or_a_star(text: str) -> None:
    assert converters.parse_every_setting(text) == text


@pytest.mark.parametrize("text", ["Web", "-web", "web_1", "", "w" * 64])
def test_rejects_an_invalid_name(text: str) -> None:
    assert "lower-case letters" in refusal(converters.parse_name, text)


@pytest.mark.parametrize("text", ["1000", "app", "app:app", "0:0", "www-data"])
def test_parses_a_user(text: str) -> None:
    assert converters.parse_user(text) == text


@pytest.mark.parametrize("value", [1000, "a b", ":app", "a:b:c", ""])
def test_rejects_an_invalid_user(value: object) -> None:
    assert refusal(converters.parse_user, value)


@pytest.mark.parametrize(("value", "advice"), [(80, '"80"'), (True, '"true"')])
def test_unquoted_value_gets_advice_to_quote_it(value: object, advice: str) -> None:
    assert f"write {advice}" in refusal(converters.parse_env_value, value)
    assert f"write {advice}" in refusal(converters.parse_command_argument, value)


@pytest.mark.parametrize("text", ["A=B", "-A", "", "A B"])
def test_rejects_an_invalid_variable_name(text: str) -> None:
    assert "use letters, digits and _" in refusal(converters.parse_env_name, text)


@pytest.mark.parametrize(
    ("text", "means"),
    [
        ("/dev/video0", ""),
        ("/dev/bus/usb/001", ""),
        ("/dev/serial/by-id/usb-FTDI_UART_A5-if00-port0:/dev/ttyACM0", ""),
        ("/dev/serial/by-path/pci-0000:00:14.0-usb-0:2:1.0-port0", ""),
        ("/dev/video0:/dev/video0:rwm", "/dev/video0"),
        ("/dev/video0:/dev/video1:r", ""),
    ],
)
def test_parses_a_device_mapping(text: str, means: str) -> None:
    assert converters.parse_device_file_path(text) == (means or text)


@pytest.mark.parametrize(
    "text",
    [
        "video0",
        "/dev",
        "/etc/shadow",
        "/dev/../etc/x",
        "/dev/video0:/etc/shadow",
        "/dev/char/188:0",
    ],
)
def test_rejects_an_invalid_device_path(text: str) -> None:
    assert refusal(converters.parse_device_file_path, text)


@pytest.mark.parametrize(
    "text", ["http://:80/healthz", "http://10.0.0.1:80", "http://web.local/x?y=1"]
)
def test_parses_an_http_probe(text: str) -> None:
    assert converters.parse_http_probe(text) == text


@pytest.mark.parametrize(
    "text", ["https://:443/", "http:///x", ":80", "http://:80/a b", "http://u@h:80/", "http://:0/"]
)
def test_rejects_an_invalid_http_probe(text: str) -> None:
    assert refusal(converters.parse_http_probe, text)


@pytest.mark.parametrize("text", [":80", "10.0.0.1:80", "[::1]:80", "db.local:5432"])
def test_parses_a_tcp_probe(text: str) -> None:
    assert converters.parse_tcp_probe(text) == text


@pytest.mark.parametrize("text", ["80", ":0", ":70000", "host", "tcp://:80"])
def test_rejects_an_invalid_tcp_probe(text: str) -> None:
    assert refusal(converters.parse_tcp_probe, text)


@pytest.mark.parametrize(
    ("text", "port"),
    [
        (5432, Serve(port=5432)),
        ("5432", Serve(port=5432)),
        ("53/udp", Serve(port=53, protocol="udp")),
        ("53/tcp", Serve(port=53)),
    ],
)
def test_parses_a_served_port(text: object, port: Serve) -> None:
    assert converters.parse_service_port(text) == port


@pytest.mark.parametrize("value", ["", "1:8080:80", "80:", "80-90", "53/sctp", True, 8.5, "٨"])
def test_rejects_an_invalid_served_port(value: object) -> None:
    assert '5432 or "53/udp"' in refusal(converters.parse_service_port, value)


@pytest.mark.parametrize("value", [0, 65536, "0/udp", "99999"])
def test_rejects_a_served_port_out_of_range(value: object) -> None:
    assert "from 1 to 65535" in refusal(converters.parse_service_port, value)


@pytest.mark.parametrize(
    ("value", "advice"),
    [
        ("db", 'write "shop/db"'),
        ("Shop/db", '"Shop" is invalid'),
        ("shop/", '"" is invalid'),
        ("shop/db/1", '"db/1" is invalid'),
        ("shop/my_db", '"my_db" is invalid'),
        ("shop/db.1", "lower-case letters, digits"),
        (5432, "in quotes"),
    ],
)
def test_workload_reference_needs_two_valid_names(value, advice) -> None:
    assert converters.parse_workload_ref("shop/db") == "shop/db"
    assert advice in refusal(converters.parse_workload_ref, value)
