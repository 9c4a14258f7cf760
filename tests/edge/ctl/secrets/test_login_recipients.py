"""Who may fetch images from a registry, and so gets its login."""

from edge.ctl.fleet.approval import MemberDevice
from edge.ctl.secrets import login_recipients
from tests.support import builders as a

QUAY = a.image(reference="quay.io/shop/till")


def device(site="home", **labels):
    """A member, as far as places go."""
    return MemberDevice(enrolled=None, site=site, labels=labels, node=None)


SENSOR, TILL, FAR = device(role="sensor"), device(role="till"), device("far")
ALL = (SENSOR, TILL, FAR)


def found(registry="quay.io", **changes):
    """Who needs a registry's login for one workload."""
    made = a.deployment(workloads=(a.workload("till", image=QUAY, **changes),))
    return login_recipients.devices_needing_login([made], registry, ALL)


def test_every_device_where_operators_let_it_run():
    """Also where no replica is today: a move must not wait for a login."""
    assert found(replicas=1) == ALL
    assert found(every="role=till") == (TILL,)
    assert found(require={"role": "sensor"}) == (SENSOR,)
    assert found(sites=("far",)) == (FAR,)


def test_no_login_goes_where_none_of_its_images_runs():
    """The fewer devices know it, the better."""
    assert found("ghcr.io", replicas=1) == ()


def test_what_a_device_says_of_itself_changes_nothing():
    """It could say anything; the other conditions are the operator's."""
    assert found(every="fact.arch=arm64") == ALL
    assert found(require={"fact.arch": "arm64", "role": "till"}) == (TILL,)


def test_a_login_for_a_folder_goes_where_its_images_run():
    """Two teams at one registry have a login each."""
    assert found("quay.io/shop", replicas=1) == ALL
    assert found("quay.io/sho", replicas=1) == ()


def test_places_of_logins_are_named_once():
    """From the images of all workloads."""
    made = a.deployment(workloads=(a.workload("a", image=QUAY), a.workload("b")))
    assert login_recipients.login_prefixes([made, made]) == (
        "quay.io",
        "quay.io/shop",
        "quay.io/shop/till",
        "registry.example:5000",
        "registry.example:5000/web",
    )
