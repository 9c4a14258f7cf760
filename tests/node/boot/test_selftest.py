"""The test container's settings; tests/integration/test_install.py runs it."""

from node.boot import selftest
from node.containers import container_spec


def test_the_test_container_is_as_restricted_as_a_workload(tmp_path):
    """AppArmor denies signals only to a container with `no_new_privileges`."""
    spec = selftest.render_container_spec(tmp_path)
    assert (spec["no_new_privileges"], spec["init"]) == (True, True)
    assert (spec["cap_drop"], spec["cap_add"]) == (["all"], [])
    assert "apparmor_profile" not in spec


def test_running_daemon_does_not_adopt_the_test_container(tmp_path):
    """Not even in a fleet of the same name; the daemon would remove it."""
    spec = selftest.render_container_spec(tmp_path)
    assert container_spec.read_labels(spec["labels"], selftest.CONTAINER_NAME) is None
    assert not spec["name"].startswith(container_spec.TUTTI_PREFIX)
