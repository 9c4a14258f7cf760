"""Other operators' machines follow a hub that was replaced by one with new keys and a new CA."""

import dataclasses
import shutil

import pytest

from edge.ctl.output.exits import ExitCode
from tests.support import hubs

pytestmark = pytest.mark.long


def copy_home(site, name):
    other = dataclasses.replace(site, folder=site.folder / name, process=None)
    shutil.copytree(site.home, other.home)
    return other


def start_new_hub(site):
    site.stop()
    shutil.rmtree(site.state, ignore_errors=True)
    site.broker_port = hubs.free_port()
    fingerprint = site.init()
    site.start()
    return ("hub", "adopt", site.url, "--fingerprint", fingerprint)


@pytest.fixture
def site(tmp_path):
    with hubs.site(tmp_path) as site:
        site.edgectl("fleet", "init", "shop", "--no-passphrase")
        site.edgectl(*start_new_hub(site))
        site.edgectl("ps")  # caches a session
        yield site


def test_the_first_command_after_the_replacement_works(site):
    """The commands begin with a prefetch, a login and a request for the key list."""
    commands = (("get", "nodes"), ("ps",), ("token", "create", "--site", "lab"))
    others = [copy_home(site, words[0]) for words in commands]
    site.edgectl(*start_new_hub(site))
    for other, words in zip(others, commands, strict=True):
        other.edgectl(*words)
        assert other.edgectl("get", "nodes").stderr == site.edgectl("get", "nodes").stderr
        assert other.rows("trust", "show") == site.rows("trust", "show")


def test_a_hub_that_the_root_key_did_not_adopt_is_refused(site):
    (chain,) = site.home.rglob("trust.jsonl")
    before, adopt = chain.read_bytes(), start_new_hub(site)
    site.edgectl("ps", code=ExitCode.NOT_ALLOWED)
    stranger = dataclasses.replace(site, folder=site.folder / "stranger", process=None)
    stranger.edgectl("fleet", "init", "shop", "--no-passphrase")
    stranger.edgectl(*adopt)
    stranger.edgectl(*start_new_hub(site))  # its key list now has a higher version
    site.edgectl("get", "nodes", code=ExitCode.NOT_ALLOWED)
    assert chain.read_bytes() == before


def test_a_restored_hub_answers_as_soon_as_the_command_ends(site):
    site.edgectl("hub", "restore", *start_new_hub(site)[2:])
    site.edgectl("get", "nodes")
