from pathlib import Path

import pytest

from edge.errors import ConfigError
from hub import settings
from hub.settings import HostPort, Settings


def load(tmp_path: Path, text: str = "", **flags: object) -> Settings:
    """Load the settings from a hub.toml with this text."""
    (tmp_path / "hub.toml").write_text(text)
    return settings.load({}, {"state": str(tmp_path), **flags})


def test_defaults_use_the_builtin_broker_on_all_addresses(tmp_path: Path) -> None:
    config = load(tmp_path)
    assert config == Settings(state=tmp_path)
    assert config.has_builtin_broker
    assert config.api_address == HostPort(host="", port=8443)
    assert config.builtin_broker_address == HostPort(host="", port=8883)
    assert config.broker_address == HostPort(host="127.0.0.1", port=8883)


def test_reads_a_file_with_a_byte_order_mark(tmp_path: Path) -> None:
    assert load(tmp_path, '\ufefflisten = ":99"\r\n').api_address.port == 99


def test_flags_override_the_environment_which_overrides_the_file(tmp_path: Path) -> None:
    (tmp_path / "hub.toml").write_text('listen = ":1"\nurl = "https://a:1"\n')
    environment = {
        "EDGE_HUB_STATE": str(tmp_path),
        "EDGE_HUB_LISTEN": ":2",
        "EDGE_HUB_HOSTS": "x y",
    }
    config = settings.load(environment, {"listen": ":3", "broker": None})
    assert config.api_address.port == 3
    assert (config.url, config.hosts) == ("https://a:1", ("x", "y"))
    assert settings.load(environment, {}).api_address.port == 2


@pytest.mark.parametrize(
    ("listen", "address"),
    [
        ("10.0.0.1", HostPort(host="10.0.0.1", port=8443)),
        ("10.0.0.1:99", HostPort(host="10.0.0.1", port=99)),
        (":99", HostPort(host="", port=99)),
        ("[fd00::1]:99", HostPort(host="fd00::1", port=99)),
        ("fd00::1", HostPort(host="fd00::1", port=8443)),
        ("::", HostPort(host="", port=8443)),
        ("[::]:99", HostPort(host="", port=99)),
        ("0.0.0.0", HostPort(host="0.0.0.0", port=8443)),
    ],
)
def test_listen_address_may_omit_host_or_port(
    tmp_path: Path, listen: str, address: HostPort
) -> None:
    assert load(tmp_path, listen=listen).api_address == address


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", HostPort(host="", port=8500)),
        (":30000", HostPort(host="", port=30000)),
        ("relay.example.org", HostPort(host="relay.example.org", port=8500)),
        ("off", None),
    ],
)
def test_parses_the_relay_address(text: str, expected: HostPort | None) -> None:
    assert Settings(relay=text).relay_address == expected


def test_external_broker_is_not_started(tmp_path: Path) -> None:
    config = load(tmp_path, broker="mqtts://mq.example:9883")
    assert not config.has_builtin_broker
    assert config.broker_address == HostPort(host="mq.example", port=9883)
    assert config.broker_url == "mqtts://mq.example:9883"


@pytest.mark.parametrize("listen", ["", "::", "0.0.0.0"])
def test_wildcard_listener_reaches_the_builtin_broker_over_ipv4(
    tmp_path: Path, listen: str
) -> None:
    """Mosquitto treats `::` as IPv6 only."""
    config = load(tmp_path, listen=listen)
    assert config.broker_address.host == "127.0.0.1"
    assert ":" not in config.builtin_broker_address.host


def test_listen_addresses_follow_the_listen_setting(tmp_path: Path) -> None:
    own = ("10.0.0.1", "fd00::1")
    assert load(tmp_path).listen_addresses(own) == own
    assert load(tmp_path, listen="0.0.0.0").listen_addresses(own) == ("10.0.0.1",)
    assert load(tmp_path, listen="10.0.0.1").listen_addresses(own) == ("10.0.0.1",)


def test_builtin_broker_may_run_on_another_machine(tmp_path: Path) -> None:
    """The lab does that with a script."""
    config = load(tmp_path, broker="mqtts://10.9.0.3:9883", mosquitto="sh -c x")
    assert config.has_builtin_broker
    assert config.mosquitto == ("sh", "-c", "x")
    assert config.builtin_broker_address == HostPort(host="", port=9883)
    assert config.broker_address == HostPort(host="10.9.0.3", port=9883)


def test_builtin_broker_listens_on_the_api_host_by_default(tmp_path: Path) -> None:
    config = load(tmp_path, listen="10.0.0.1", url="https://hub.example:8443")
    assert config.builtin_broker_address == HostPort(host="10.0.0.1", port=8883)
    assert config.broker_url == "mqtts://hub.example:8883"
    apart = load(tmp_path, url="https://[fd00::1]", broker_listen="10.0.0.2:99")
    assert apart.broker_address == HostPort(host="10.0.0.2", port=99)
    assert apart.broker_url == "mqtts://[fd00::1]:99"


def test_certificate_covers_every_name_and_listening_address(tmp_path: Path) -> None:
    url = {"url": "https://hub.example:8443", "broker": "mqtts://mq.example"}
    everywhere = load(tmp_path, **url, hosts="more")
    assert set(everywhere.certificate_names(("10.0.0.7",))) == {
        *("localhost", "127.0.0.1", "hub.example", "mq.example", "10.0.0.7", "more")
    }
    one = load(tmp_path, **url, listen="10.0.0.1")
    assert "10.0.0.7" not in one.certificate_names(("10.0.0.7",))
    assert "10.0.0.1" in one.certificate_names(())


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("lisden = ':1'", "lisden"),
        ("listen = 1", "listen"),
        ("listen = ':70000'", "70000"),
        ("listen = 'a:b'", "a:b"),
        ("url = 'http://hub'", "https://host:port"),
        ("url = 'https://hub/path'", "https://host:port"),
        ("broker = 'mqtt://hub'", "mqtts://host:port"),
        ("mosquitto = 3", "list of strings"),
        ("announce = 'perhaps'", "true or false"),
        ("certificate_days = 0", "number of days"),
        ("certificate_days = 'nan'", "number of days"),
        ("metrics_retention = 30", "30d"),
        ("metrics_retention = '1 month'", "30d"),
        ("blobs_max = 20", "20GiB"),
        ("blobs_max = 'much'", "20GiB"),
        ("url = ", "hub.toml"),
        ('url = "https://a\\u000ab"', "expected a string"),
    ],
)
def test_invalid_setting_error_names_its_source(tmp_path: Path, text: str, names: str) -> None:
    with pytest.raises(ConfigError, match="cannot use") as caught:
        load(tmp_path, text)
    assert names in str(caught.value)
    assert "hub.toml" in str(caught.value) or "address" in str(caught.value)


def test_rendered_toml_loads_to_the_same_settings(tmp_path: Path) -> None:
    config = load(
        tmp_path,
        url="https://hub.example:8443",
        mosquitto='sh -c "a \\"b\\""',
        announce="no",
        certificate_days="30",
        blobs_max="2GiB",
        metrics_retention="7d",
        metrics_max_size="1GiB",
    )
    assert config.blobs_max == 2 << 30
    text = settings.render_toml(config)
    assert load(tmp_path, text) == config
    assert settings.render_toml(Settings()) == ""


@pytest.mark.parametrize(
    "value",
    [
        '"postgresql://tutti:s3cret@db/t\\n"',
        '["postgresql://tutti:s3cret@db/t"]',
        '"postgresql://tutti@srv:s3cret@db/t"',
        '"postgresql:/tutti:s3cret@db/t"',
        '"tutti:s3cret@db/t"',
        '"host=db password = s3cret"',
    ],
)
def test_invalid_database_url_is_not_quoted_in_the_error(tmp_path: Path, value: str) -> None:
    """The error goes to the journal, and must not leak the password."""
    with pytest.raises(ConfigError, match=r"the database in .*hub\.toml") as refused:
        load(tmp_path, f"database = {value}")
    assert "s3cret" not in str(refused.value)


@pytest.mark.parametrize(
    "text",
    [
        "shared_port = 8443",
        "shared_port = 8444",
        "shared_port = 8883",
        "shared_port = 70000",
        'shared_port = "https"',
        'shared_port = 443\nbroker_listen = ":8444"',
        'shared_port = 443\ndashboard = "https://fleet.example"',
    ],
)
def test_a_shared_port_that_cannot_work_is_refused(tmp_path: Path, text: str) -> None:
    with pytest.raises(ConfigError, match="shared_port"):
        load(tmp_path, text)
