"""Which volume a person means, and what is said of devices that tell none."""

import pytest

from edge.ctl.output.exits import CommandExit
from edge.ctl.remote import volumes
from edge.ctl.remote.fanout import FanoutResult
from edge.remote.bodies import VolumeRequest
from edge.trust import Ledger

DATA = VolumeRequest(deployment="shop", volume="data")
HAS = {"volumes": [{"deployment": "shop", "volume": "data"}]}


def stock(told, away=(), **missing):
    """Return what answers come to, in a fleet without deployments."""
    heard = FanoutResult(responses=told, errors=missing)
    return volumes.build_listing(heard, away, Ledger(fleet="f", anchor=""))


def test_a_name_may_have_a_device_and_the_word_of_cp():
    """A deployment may be called so, too."""
    assert volumes.parse_reference("shop/data") == (DATA, "")
    assert volumes.parse_reference("volume/shop/data@n1") == (DATA, "n1")
    assert volumes.parse_reference("volume/data")[0].deployment == "volume"


@pytest.mark.parametrize("text", ["data", "shop/data@", "a/b/c", "shop/../x", ""])
def test_what_is_no_name_is_refused(text):
    """With the way to write one."""
    with pytest.raises(CommandExit, match="DEPLOYMENT/VOLUME@NODE"):
        volumes.parse_reference(text)


def test_devices_that_tell_nothing_are_named_beside_the_rest():
    """Or a short list would look like all there is."""
    old = "n3: cannot volumes: this device's edge-node is too old"
    found = stock({"n1": HAS, "n4": [1]}, ["n2"], n3=old)
    assert found.unheard["n2"] == "it is offline"
    assert found.unheard["n3"] == "this device's edge-node is too old"
    assert "cannot parse" in found.unheard["n4"]
    assert "not counted" in volumes.format_volumes(found)


@pytest.mark.parametrize(
    ("found", "said"),
    [
        (stock({"n1": HAS, "n2": HAS}), "shop/data@n1, shop/data@n2"),
        (stock({"n1": HAS}, ["n2"]), "others may have it"),
        (stock({}, ["n2"]), "n2: it is offline"),
        (stock({"n1": {}}), "see `edgectl volumes`"),
    ],
)
def test_no_device_is_guessed(found, said):
    """The one that is away may have the data of today."""
    with pytest.raises(CommandExit, match=said):
        volumes.find_volume(found, DATA)
