"""A secret's recipients: the devices that run its workload, and their standbys."""

from hypothesis import given
from hypothesis import strategies as st

from edge.names import NodeName, SiteName, Slot
from edge.placement import Held
from edge.status import recipient_choice
from edge.status.recipient_choice import RecipientCandidates
from edge.tools.ctl.secrets import recipients
from tests.support import builders as a
from tests.support.deploy_plans import large_device


def deployment(**changes):
    """Return ``web`` with one workload that uses secret ``token``."""
    workload = a.workload("web", secrets={"token": "/run/secrets/token"}, **changes)
    return a.deployment(workloads=(workload,))


def chosen(asked, *nodes, current=None):
    """Return the recipients of the token."""
    return recipient_choice.choose_recipients(
        asked, "token", RecipientCandidates(nodes=nodes, current=current or {})
    )


FOUR = tuple(large_device(f"n{number}") for number in range(1, 5))


def test_every_seals_for_each_matching_device():
    sensors = [large_device(name, labels={"role": "sensor"}) for name in ("n2", "n3")]
    requested = deployment(every="role=sensor")
    assert chosen(requested, large_device("n1"), *sensors) == ("n2", "n3")


def test_replicas_seal_for_their_devices_and_two_standbys():
    assert chosen(deployment(replicas=1), *FOUR) == ("n1", "n2", "n3")
    assert chosen(deployment(replicas=1, takers=0), *FOUR) == ("n1",)


def test_offline_devices_are_chosen_only_for_replicas_that_fit_nowhere_else():
    offline = [large_device(name, reporting=False) for name in ("n1", "n2")]
    assert chosen(deployment(replicas=1), *offline) == ("n1", "n2")
    assert chosen(deployment(replicas=1), *offline, large_device("n3")) == ("n3",)


def test_follows_the_current_placement():
    current = {Slot("web/web.1"): Held(node=NodeName("n4"), workload=a.workload("web"))}
    assert chosen(deployment(replicas=1, takers=0), *FOUR, current=current) == ("n4",)


def test_prefers_standbys_that_already_hold_the_secret():
    """The fewer devices ever held it, the better."""
    holder = large_device("n4", sealed=frozenset({"web/token"}))
    requested = deployment(replicas=1, takers=1)
    assert chosen(requested, *FOUR[:3], holder) == ("n1", "n4")


def test_fact_selects_no_recipient():
    """A device can claim any fact."""
    requested = deployment(every="fact.arch=arm64")
    assert chosen(requested, large_device("n1", labels={"fact.arch": "arm64"})) == ()
    (text,) = recipients.self_reported_label_errors(requested)
    assert "requires fact.arch" in text


def test_fact_in_require_is_reported():
    (text,) = recipients.self_reported_label_errors(deployment(require={"fact.cpus": "4"}))
    assert "requires fact.cpus" in text


def test_no_problem_without_facts():
    assert recipients.self_reported_label_errors(deployment()) == ()


def test_device_of_another_site_gets_nothing():
    assert chosen(deployment(sites=("away",)), *FOUR) == ()


def test_drained_device_is_not_a_standby():
    nodes = (FOUR[0], large_device("n2", scheduling="drained"), FOUR[2])
    assert chosen(deployment(replicas=1), *nodes) == ("n1", "n3")


def test_unapproved_device_can_be_a_recipient():
    """Its approval is submitted together with the sealed copy."""
    assert chosen(deployment(replicas=1), large_device("n1", ready=False)) == ("n1",)


def test_secret_names_are_distinct():
    both = tuple(a.workload(name, secrets={"token": "/t", name: "/n"}) for name in ("api", "web"))
    requested = a.deployment(workloads=both)
    assert recipients.secret_names(requested) == ("api", "token", "web")


@given(st.integers(0, 6), st.integers(0, 5), st.integers(0, 4), st.sets(st.integers(1, 6)))
def test_recipients_never_exceed_replicas_plus_standbys(count, replicas, takers, holders):
    nodes = [
        large_device(
            f"n{number}", sealed=frozenset({"web/token"}) if number in holders else frozenset()
        )
        for number in range(1, count + 1)
    ]
    requested = deployment(replicas=replicas, takers=takers)
    names = chosen(requested, *nodes)
    assert len(names) == len(set(names)) <= min(count, replicas + takers)


def test_each_site_has_its_own_standbys():
    shop = [large_device(f"s{number}", site=SiteName("shop")) for number in range(1, 5)]
    requested = deployment(every="site", takers=1)
    assert chosen(requested, *FOUR, *shop) == ("n1", "n2", "s1", "s2")


def test_colocated_workloads_share_their_standbys():
    token = {"token": "/run/secrets/token"}
    web = a.workload("web", secrets=token)
    db = a.workload("db", require={"disk": "ssd"})
    requested = a.deployment("shop", workloads=(db, web), together=True)
    fast = [large_device(name, labels={"disk": "ssd"}) for name in ("n5", "n6")]
    assert chosen(requested, *FOUR, *fast) == ("n5", "n6")


def test_an_older_device_is_a_standby_of_a_per_site_workload_that_it_can_read():
    old = [large_device(name, schema=11) for name in ("n1", "n2")]
    assert chosen(deployment(every="site", replicas=0), *old) == ("n1", "n2")
