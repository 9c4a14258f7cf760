from pathlib import Path

import pytest

from edge.errors import ConfigError
from hub import settings
from hub.settings import HostPort, Settings


def load(tmp_path: Path, text: str = "", **flags: object) -> Settings:
    """Settings of a state folder with this hub.toml."""
    (tmp_path / "hub.toml").write_text(text)
    return settings.load({}, {"state": str(tmp_path), **flags})


def test_nothing_has_to_be_set(tmp_path: Path) -> None:
    """A hub with its own broker, on every address."""
    chosen = load(tmp_path)
    assert chosen == Settings(state=tmp_path)
    assert chosen.has_builtin_broker
    assert chosen.api_address == HostPort(host="", port=8443)
    assert chosen.builtin_broker == HostPort(host="", port=8883)
    assert chosen.broker_address == HostPort(host="127.0.0.1", port=8883)


def test_a_file_that_an_editor_marked_is_read(tmp_path: Path) -> None:
    """Some put a mark before the text."""
    assert load(tmp_path, '\ufefflisten = ":99"\r\n').api_address.port == 99


def test_flags_come_before_the_environment_and_that_before_the_file(tmp_path: Path) -> None:
    """Each overrides what is further away."""
    (tmp_path / "hub.toml").write_text('listen = ":1"\nurl = "https://a:1"\n')
    environment = {
        "EDGE_HUB_STATE": str(tmp_path),
        "EDGE_HUB_LISTEN": ":2",
        "EDGE_HUB_HOSTS": "x y",
    }
    chosen = settings.load(environment, {"listen": ":3", "broker": None})
    assert chosen.api_address.port == 3
    assert (chosen.url, chosen.hosts) == ("https://a:1", ("x", "y"))
    assert settings.load(environment, {}).api_address.port == 2


@pytest.mark.parametrize(
    ("listen", "place"),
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
def test_an_address_may_leave_out_either_half(tmp_path: Path, listen: str, place: HostPort) -> None:
    """The other has a default."""
    assert load(tmp_path, listen=listen).api_address == place


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("", HostPort(host="", port=8500)),
        (":30000", HostPort(host="", port=30000)),
        ("relay.example.org", HostPort(host="relay.example.org", port=8500)),
        ("off", None),
    ],
)
def test_sites_meet_where_an_operator_says(text: str, wanted: HostPort | None) -> None:
    """Or nowhere."""
    assert Settings(relay=text).relay_address == wanted


def test_somebody_elses_broker_is_not_started(tmp_path: Path) -> None:
    """The hub is a client of it like any device."""
    chosen = load(tmp_path, broker="mqtts://mq.example:9883")
    assert not chosen.has_builtin_broker
    assert chosen.broker_address == HostPort(host="mq.example", port=9883)
    assert chosen.broker_url == "mqtts://mq.example:9883"


@pytest.mark.parametrize("listen", ["", "::", "0.0.0.0"])
def test_a_hub_that_listens_everywhere_reaches_its_own_broker(tmp_path: Path, listen: str) -> None:
    """Mosquitto takes `::` for IPv6 alone, so it is never told that."""
    chosen = load(tmp_path, listen=listen)
    assert chosen.broker_address.host == "127.0.0.1"
    assert ":" not in chosen.builtin_broker.host


def test_a_certificate_is_for_what_the_hub_listens_on(tmp_path: Path) -> None:
    """All addresses, those of one family, or one."""
    own = ("10.0.0.1", "fd00::1")
    assert load(tmp_path).listen_addresses(own) == own
    assert load(tmp_path, listen="0.0.0.0").listen_addresses(own) == ("10.0.0.1",)
    assert load(tmp_path, listen="10.0.0.1").listen_addresses(own) == ("10.0.0.1",)


def test_its_own_broker_may_be_elsewhere(tmp_path: Path) -> None:
    """The lab runs it on another machine, by a script."""
    chosen = load(tmp_path, broker="mqtts://10.9.0.3:9883", mosquitto="sh -c x")
    assert chosen.has_builtin_broker
    assert chosen.mosquitto == ("sh", "-c", "x")
    assert chosen.builtin_broker == HostPort(host="", port=9883)
    assert chosen.broker_address == HostPort(host="10.9.0.3", port=9883)


def test_its_own_broker_listens_beside_the_api(tmp_path: Path) -> None:
    """Devices find it under the hub's name."""
    chosen = load(tmp_path, listen="10.0.0.1", url="https://hub.example:8443")
    assert chosen.builtin_broker == HostPort(host="10.0.0.1", port=8883)
    assert chosen.broker_url == "mqtts://hub.example:8883"
    apart = load(tmp_path, url="https://[fd00::1]", broker_listen="10.0.0.2:99")
    assert apart.broker_address == HostPort(host="10.0.0.2", port=99)
    assert apart.broker_url == "mqtts://[fd00::1]:99"


def test_the_certificate_holds_for_every_way_here(tmp_path: Path) -> None:
    """This machine's addresses count where the API listens on all of them."""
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
        ("url = ", "hub.toml"),
        ('url = "https://a\\u000ab"', "expected a string"),
    ],
)
def test_a_bad_setting_names_its_place(tmp_path: Path, text: str, names: str) -> None:
    """A misspelt one is not passed over."""
    with pytest.raises(ConfigError, match="cannot use") as caught:
        load(tmp_path, text)
    assert names in str(caught.value)
    assert "hub.toml" in str(caught.value) or "address" in str(caught.value)


def test_what_is_written_is_read_back(tmp_path: Path) -> None:
    """`edge-hub init` leaves a file that says the same."""
    chosen = load(
        tmp_path,
        url="https://hub.example:8443",
        mosquitto='sh -c "a \\"b\\""',
        announce="no",
        certificate_days="30",
    )
    text = settings.render_toml(chosen)
    assert load(tmp_path, text) == chosen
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
def test_a_refused_database_is_not_repeated(tmp_path: Path, value: str) -> None:
    """The sentence goes to the journal, and the password would go with it."""
    with pytest.raises(ConfigError, match=r"the database in .*hub\.toml") as refused:
        load(tmp_path, f"database = {value}")
    assert "s3cret" not in str(refused.value)
