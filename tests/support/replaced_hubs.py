"""A real hub that is replaced by a new one, and copies of its operator's home."""

import dataclasses
import shutil

import pytest

from tests.support import hubs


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
