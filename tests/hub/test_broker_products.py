import asyncio
import os
import re

import pytest
from msgspec.structs import replace

from edge.errors import ConfigError
from edge.names import FleetName
from hub import cli
from hub.broker import export, mosquitto_config
from hub.broker.products import grants
from hub.broker.products.grants import ExternalBroker
from tests.support import offline_hub

BROKER = ExternalBroker(fleet=FleetName("shop"), folder="/etc/b", port=8899, viewers=("tv",))


@pytest.mark.parametrize("product", export.CONFIG_RENDERERS)
def test_every_product_gets_the_same_topics_as_the_builtin_broker(product):
    rendered = "".join(export.render_config(product, BROKER).values()).replace("${username}", "%u")
    own = mosquitto_config.render_acl(BROKER.fleet, BROKER.viewers).splitlines()
    words = [line.split()[-1].lower() for line in own if line]
    assert [e for e in (*words, "8899", "/etc/b/") if e not in rendered.lower()] == []


@pytest.mark.parametrize("product", export.CONFIG_RENDERERS)
@pytest.mark.parametrize("hosts", [[], ["a", "b"]])
def test_broker_command_accepts_every_product_with_or_without_hosts(product, hosts):
    """Hosts may also follow a flag."""
    options = cli.parser().parse_args(["broker", "f", "--for", product, *hosts])
    assert (options.kind, options.host or []) == (product, hosts)


def test_rejects_a_folder_that_needs_quoting():
    """Unless no generated file contains the path."""
    odd = replace(BROKER, folder='/a "b')
    assert set(export.render_config("", odd)) == {"acl"}
    with pytest.raises(ConfigError, match="use only letters"):
        export.render_config("emqx", odd)


def test_export_keeps_existing_settings_but_overwrites_rules(tmp_path):
    """An administrator may have edited the settings."""
    for content in (b"first", b"second"):
        summary = export.write_files(tmp_path, {"mosquitto.conf": content, "acl": content})
    assert (tmp_path / "mosquitto.conf").read_bytes() == b"first"
    assert (tmp_path / "acl").read_bytes() == b"second"
    assert "left mosquitto.conf" in summary


@pytest.mark.parametrize(
    ("product", "warns"), [("hivemq", True), ("emqx", True), ("mosquitto", False)]
)
def test_warns_about_untested_brokers(product, warns, tmp_path, capsys):
    """The warning goes to stderr, and the files are still written."""

    async def adopt():
        async with offline_hub.open_writer(tmp_path) as writer:
            await offline_hub.adopt_and_enrol(writer)

    offline_hub.init_hub(tmp_path)
    asyncio.run(adopt())
    folder, umask = tmp_path / "out", os.umask(0o077)
    try:
        with pytest.raises(SystemExit, match="0"):
            cli.main(["broker", str(folder), "--for", product, "--state", str(tmp_path)])
    finally:
        os.umask(umask)
    assert ("has not been tested" in capsys.readouterr().err) is warns
    assert (folder / "ca.pem").exists()


def test_a_read_only_client_may_publish_only_home_assistants_last_will():
    (viewer,) = (each for each in grants.list_topic_permissions(BROKER) if each.user == "view.tv")
    assert viewer.writes == ("homeassistant/status",)
    for product in ("vernemq", "hivemq"):
        assert "homeassistant/status" in "".join(export.render_config(product, BROKER).values())


def test_emqx_lets_the_hubs_whole_queue_wait_in_its_mailbox():
    config = export.render_config("emqx", BROKER)["tutti-emqx.conf"]
    limits = dict(re.findall(r"(max_mailbox_size|max_mqueue_len) = (\d+)", config))
    assert int(limits["max_mailbox_size"]) >= int(limits["max_mqueue_len"])


def test_external_mosquitto_refuses_anonymous_clients_on_its_other_listeners():
    config = export.render_config("mosquitto", BROKER)["mosquitto.conf"]
    assert "allow_anonymous false" in config.splitlines()
