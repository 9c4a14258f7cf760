"""The dashboard of a real hub over plain HTTP. test_browser.py uses a browser."""

import os
import subprocess
import sys
from urllib.error import HTTPError
from urllib.request import HTTPCookieProcessor, build_opener

import pytest

from tests.support import fake_devices, hubs, programs


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """A hub with one device."""
    with (
        hubs.site(tmp_path_factory.mktemp("dashboard")) as site,
        fake_devices.device_runner() as devices,
    ):
        site.edgectl("fleet", "init", "shop", "--no-passphrase")
        proof = site.init()
        site.start()
        site.edgectl("hub", "adopt", site.url, "--fingerprint", proof)
        join = site.edgectl("token", "create", "--site", "store-7").stdout
        devices.join("till-1", join)
        yield site


def test_login_link_works_once_and_sets_a_cookie(site):
    """The cookie also gives access to live updates."""
    words = [sys.executable, "-m", programs.EDGECTL, "dashboard", "--no-browser"]
    home = {**os.environ, "EDGE_HOME": str(site.home)}
    serving = subprocess.Popen(words, env=home, stdout=subprocess.PIPE, text=True)
    with serving:
        link = serving.stdout.readline().strip()
        browser = build_opener(HTTPCookieProcessor())
        assert b"Continue to the dashboard" in browser.open(link).read()
        address = link.rpartition("/enter/")[0]
        assert b"till-1" in browser.open(f"{address}/").read()
        with browser.open(f"{address}/live/") as stream:
            assert stream.readline() == b"event: part\n"
        for refused in (link, f"{address}/"):
            with pytest.raises(HTTPError, match="403") as caught:
                build_opener().open(refused)
            caught.value.close()
        serving.terminate()


def test_wall_link_needs_the_dashboard_setting(site):
    output = site.edgectl("dashboard", "--wall", code=1).stderr
    assert "set `dashboard`" in output
    assert site.rows("dashboard", "links") == []
