"""The limits on simultaneous disruptions."""

from edge.rollout.admission import Admission


def test_a_budget_of_zero_admits_one():
    admission = Admission(0, is_one_per_site=False)
    assert admission.has_room()
    admission.admit("a", "n1")
    assert not admission.has_room()
    assert not admission.site_blocker("a", "n2")


def test_replicas_that_are_down_use_the_budget_but_may_be_repaired():
    admission = Admission(1, is_one_per_site=True)
    admission.count_down("a", "n1")
    admission.count_down("a", "n2")
    assert not admission.has_room()
    assert admission.has_room(0)
    assert not admission.site_blocker("a", "n2")
    assert admission.site_blocker("a", "n2", waits_for_down=True) == "n1"


def test_a_device_blocks_only_the_other_devices_of_its_site():
    admission = Admission(9, is_one_per_site=True)
    admission.admit("a", "n1")
    assert admission.site_blocker("a", "n2") == "n1"
    assert not admission.site_blocker("a", "n1")
    assert not admission.site_blocker("b", "n3")
