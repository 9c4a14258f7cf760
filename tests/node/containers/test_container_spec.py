"""The Podman container spec, and which changes recreate a container."""

import io
import tarfile

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.errors import ConfigError
from edge.model import MIB, Health, Port, Resources, Security, Tmpfs, Ulimit, Volume
from node.containers import container_spec
from node.containers.network import network_spec
from tests.support.replicas import HOST, a_replica, a_workload, image, image_id


def rendered(slot: str = "web/web.1", **changes):
    """Return the create call's body for a workload with these changes."""
    return container_spec.build_podman_spec(a_replica(slot, workload=a_workload(**changes)), HOST)


def test_container_is_hardened_by_default():
    spec = rendered()
    assert (spec["cap_drop"], spec["cap_add"]) == (["all"], [])
    assert spec["no_new_privileges"] is True
    assert "seccomp_profile_path" not in spec
    assert spec["resource_limits"]["pids"] == {"limit": 256}
    assert spec["init"] is True


def test_each_security_relaxation_sets_only_its_own_field():
    weak = Security(capabilities=("NET_RAW",), privileges=True, seccomp=False)
    spec = rendered(security=weak)
    assert spec["cap_add"] == ["CAP_NET_RAW"]
    assert spec["no_new_privileges"] is False
    assert spec["seccomp_profile_path"] == "unconfined"
    assert spec["read_only_filesystem"] is False


def test_cpu_and_memory_limits_use_the_fields_that_podman_enforces():
    limits = rendered(resources=Resources(memory=1024, cpus=0.25))["resource_limits"]
    assert limits["cpu"] == {"quota": 25_000, "period": 100_000}
    assert limits["memory"] == {"limit": 1024, "swap": 1024}
    tiny = rendered(resources=Resources(cpus=0.001))["resource_limits"]
    assert tiny["cpu"]["quota"] == container_spec.MIN_CPU_QUOTA


def test_default_pids_limit_is_dropped_without_the_cgroup_controller():
    """An explicit limit stays. 0 is needed because Podman would apply its own default."""
    board = replace(HOST, unlimited=("pids",))
    usual = container_spec.build_podman_spec(a_replica(), board)
    assert usual["resource_limits"]["pids"]["limit"] == 0
    few = a_replica(workload=a_workload(resources=Resources(pids=9)))
    assert container_spec.build_podman_spec(few, board)["resource_limits"]["pids"]["limit"] == 9


def test_selinux_relabels_secrets_but_not_host_folders():
    spec = rendered(secrets={"key": "/run/secrets/key"})
    assert "z" in spec["mounts"][0]["Options"]
    assert "selinux_opts" not in spec
    folder = (Volume(source="/srv/web", target="/www"),)
    spec = rendered(volumes=folder)
    assert "z" not in spec["mounts"][0]["Options"]
    assert spec["selinux_opts"] == ["disable"]


def test_image_is_referenced_by_id():
    """Anyone on the device can move a tag."""
    assert rendered()["image"] == image_id().removeprefix("sha256:")


def test_no_image_id_for_an_unsigned_architecture():
    assert container_spec.image_id(a_replica(), "arm64") == ""


def test_ports_are_published_only_on_the_bridge_network():
    port = Port(host=8080, container=80, protocol="udp", address="10.0.0.1")
    assert rendered(ports=(port,))["portmappings"] == [
        {"host_ip": "10.0.0.1", "host_port": 8080, "container_port": 80, "protocol": "udp"}
    ]
    assert "portmappings" not in rendered(ports=(port,), network="host")


def test_low_ports_are_unprivileged_only_in_a_private_network():
    assert rendered()["sysctl"] == {network_spec.UNPRIVILEGED_PORT_SYSCTL: "0"}
    assert "sysctl" not in rendered(network="host")


def test_hostname_is_a_dns_label():
    long = f"web/{'w' * 63}.1"
    assert rendered("db/agent@n1")["hostname"] == "agent-n1"
    assert rendered("db/agent~home")["hostname"] == "agent-home"
    assert rendered(long)["hostname"] == "w" * 63
    assert "hostname" not in rendered(network="host")


def test_edge_variables_override_the_manifest():
    env = rendered(env={"EDGE_SLOT": "x", "A": "b"})["env"]
    assert (env["EDGE_SLOT"], env["A"], env["EDGE_REVISION"]) == ("web/web.1", "b", "1")


def test_podman_restarts_all_but_strict_replicas():
    assert rendered()["restart_policy"] == "on-failure"
    assert rendered(failover="strict")["restart_policy"] == "no"


def test_named_volumes_are_scoped_to_their_deployment():
    volumes = (
        Volume(source="data", target="/d"),
        Volume(source="/srv", target="/s", read_only=True),
    )
    spec = rendered(volumes=volumes)
    assert spec["volumes"][0]["Name"] == "tutti-web_data"
    assert spec["labels"][container_spec.NAMED_VOLUMES_LABEL] == "data"
    assert spec["mounts"][0]["Options"] == ["rbind", "ro"]


def test_secrets_folder_is_mounted_read_only_from_the_vault():
    spec = rendered(secrets={"token": "/run/secrets/token"})
    assert spec["mounts"] == [
        {
            "Type": "bind",
            "Source": "/run/x/secrets/tutti-web_web.1_r1/run_secrets",
            "Destination": "/run/secrets",
            "Options": ["rbind", "ro", "nosuid", "nodev", "noexec", "z"],
        }
    ]


def test_mask_is_an_empty_tmpfs_and_does_not_change_the_labels():
    replica = a_replica()
    (mask,) = container_spec.build_podman_spec(replica, HOST, ["/host/run/podman"])["mounts"]
    assert (mask["Type"], mask["Destination"]) == ("tmpfs", "/host/run/podman")
    assert {"ro", "notmpcopyup"} <= set(mask["Options"])
    labels = container_spec.build_podman_spec(replica, HOST)["labels"]
    assert container_spec.build_podman_spec(replica, HOST, ["/x"])["labels"] == labels


def test_tmpfs_mount_options():
    plain, full = (Tmpfs(target="/run"), Tmpfs(target="/c", size=64, mode=0o750, exec=True))
    first, second = rendered(tmpfs=(plain, full))["mounts"]
    usual = ["rw", "nosuid", "nodev", "notmpcopyup", "noexec", "mode=1777"]
    assert first["Options"] == usual
    assert second["Destination"] == "/c"
    assert second["Options"][-2:] == ["size=64", "mode=750"]
    assert "noexec" not in second["Options"]


def test_tmpfs_archive_sets_the_mode_of_the_mount_point():
    """Otherwise only root could write to the tmpfs."""
    for mode, result in ((0, 0o1777), (0o750, 0o750)):
        content = container_spec.build_tmpfs_mode_tar(Tmpfs(target="/run", mode=mode))
        with tarfile.open(fileobj=io.BytesIO(content)) as archive:
            (entry,) = archive.getmembers()
        assert (entry.name, entry.isdir(), entry.mode) == (".", True, result)


def test_tmpfs_archive_has_no_padding():
    """Podman stops reading at the end marker, so padding causes a broken pipe."""
    content = container_spec.build_tmpfs_mode_tar(Tmpfs(target="/run"))
    header, end = tarfile.BLOCKSIZE, 2 * tarfile.BLOCKSIZE
    assert len(content) == header + end
    assert not any(content[header:])


def test_unlimited_ulimit_is_rlim_infinity():
    (limit,) = rendered(ulimits={"core": Ulimit(soft=0, hard=-1)})["r_limits"]
    assert limit == {"type": "core", "soft": 0, "hard": 2**64 - 1}


def test_unnamed_ulimits_are_capped_by_the_host():
    """Podman's defaults may be higher, and the container would not start."""
    host = replace(HOST, ulimits=(("nofile", 9), ("nproc", 7)))
    workload = a_workload(ulimits={"nofile": Ulimit(soft=1, hard=2)})
    result = container_spec.build_podman_spec(a_replica(workload=workload), host)["r_limits"]
    assert [(e["type"], e["soft"], e["hard"]) for e in result] == [
        ("nofile", 1, 2),
        ("nproc", 7, 7),
    ]
    assert "r_limits" not in container_spec.build_podman_spec(a_replica(), host)


def test_manifest_sets_the_hostname():
    assert rendered(hostname="cam")["hostname"] == "cam"
    shared = rendered(hostname="cam", network="host")
    assert (shared["hostname"], shared["utsns"]) == ("cam", {"nsmode": "private"})


def test_logs_are_bounded_and_image_health_checks_are_disabled():
    """Podman would run them with systemd timers, in addition to Tutti's probes."""
    spec = rendered()
    assert 0 < spec["log_configuration"]["size"] <= MIB
    assert spec["healthconfig"] == {"Test": ["NONE"]}


@pytest.mark.parametrize(("word", "number"), [("SIGINT", 2), ("TERM", 15), ("9", 9)])
def test_stop_signal_is_converted_to_a_number(word, number):
    assert rendered(stop_signal=word)["stop_signal"] == number


def test_rejects_an_unknown_stop_signal():
    with pytest.raises(ConfigError, match="TERM"):
        rendered(stop_signal="SIGNOPE")


def test_unset_process_fields_default_to_the_image():
    spec = rendered()
    asked = {"command", "entrypoint", "user", "work_dir", "stop_signal"}
    assert asked.isdisjoint(spec)
    assert rendered(user="web", command=("a",))["user"] == "web"


def test_labels_round_trip():
    wanted = a_replica("db/agent@n1", 7, term=3)
    labels = container_spec.build_podman_spec(wanted, HOST)["labels"]
    result = container_spec.read_labels(labels, HOST.fleet)
    assert result is not None
    assert (result.slot, result.version, result.term) == (wanted.slot, 7, 3)
    assert result.spec == container_spec.spec_digest(wanted, HOST)


@pytest.mark.parametrize(
    ("creator", "reader", "is_kept"),
    [(0, 0, True), (12, 12, True), (12, 13, True), (13, 13, True), (13, 14, True), (13, 12, False)],
)
def test_container_is_replaced_only_on_an_earlier_debian_release(creator, reader, is_kept):
    spec = container_spec.build_podman_spec(a_replica(), replace(HOST, debian=creator))
    label = spec["labels"][container_spec.SPEC_DIGEST_LABEL]
    host = replace(HOST, debian=reader)
    digest = container_spec.spec_digest(a_replica(), host)
    assert (container_spec.read_spec_digest(label, host) == digest) == is_kept
    assert (label == digest) == (creator < 13)  # how Tutti 0.5.0 compares them


@pytest.mark.parametrize(
    "change",
    [
        {container_spec.FLEET_LABEL: "other"},
        {container_spec.REPLICA_ID_LABEL: ""},
        {container_spec.REVISION_LABEL: "x"},
        {container_spec.FAILOVER_COUNT_LABEL: ""},
    ],
)
def test_container_with_missing_or_foreign_labels_is_ignored(change):
    labels = container_spec.build_podman_spec(a_replica(), HOST)["labels"] | change
    assert container_spec.read_labels(labels, HOST.fleet) is None
    assert container_spec.read_labels(None, HOST.fleet) is None


@pytest.mark.parametrize(
    "change",
    [
        {"env": {"A": "b"}},
        {"command": ("x",)},
        {"image": image(2)},
        {"ports": (Port(host=1, container=1),)},
        {"security": Security(read_only=True)},
        {"secrets": {"a": "/run/secrets/a"}},
        {"failover": "strict"},
        {"network": "host"},
    ],
)
def test_container_settings_change_the_spec_digest(change):
    changed = a_replica(workload=a_workload(**change))
    assert container_spec.spec_digest(changed, HOST) != container_spec.spec_digest(
        a_replica(), HOST
    )


@pytest.mark.parametrize(
    "change",
    [
        {"replicas": 9},
        {"every": "a=b"},
        {"require": {"a": "b"}},
        {"sites": ("s",)},
        {"takers": 9},
        {"health": Health(tcp=":1")},
        {"failover": "available"},
        {"image": msgspec.structs.replace(image(), tag="x", digest="sha256:" + "e" * 64)},
    ],
)
def test_placement_and_probe_settings_do_not_change_the_spec_digest(change):
    changed = a_replica(version=9, term=9, workload=a_workload(**change))
    assert container_spec.spec_digest(changed, HOST) == container_spec.spec_digest(
        a_replica(), HOST
    )


def test_node_name_changes_the_spec_digest():
    moved = replace(HOST, node="n2")
    assert container_spec.spec_digest(a_replica(), moved) != container_spec.spec_digest(
        a_replica(), HOST
    )


WORDS = st.from_regex(r"\A[a-z0-9]([a-z0-9-]{0,5}[a-z0-9])?\Z")
PLACES = st.one_of(
    st.integers(1, 20).map(lambda n: f".{n}"), WORDS.map("@{}".format), WORDS.map("~{}".format)
)


@given(st.lists(st.tuples(WORDS, WORDS, PLACES, st.integers(1, 3)), max_size=6))
def test_container_names_are_unique(drawn):
    slots = {(f"{d}/{w}{p}", version) for d, w, p, version in drawn}
    names = {container_spec.container_name(a_replica(slot, v)) for slot, v in slots}
    assert len(names) == len(slots)


def test_container_name_is_never_an_id_prefix():
    """Podman would treat it as one, and could remove another container."""
    assert not set(container_spec.container_name(a_replica())) <= set("0123456789abcdef")


def test_metrics_socket_is_mounted_only_with_telemetry():
    host = replace(HOST, metrics_folder="/var/lib/tutti-node/published")
    workload = a_workload(telemetry=True)
    slots = {
        each["Destination"]: each["Source"]
        for each in container_spec.build_podman_spec(a_replica(workload=workload), host)["mounts"]
    }
    assert slots["/run/tutti"] == "/var/lib/tutti-node/published/web/web"
    plain = container_spec.build_podman_spec(a_replica(), host)
    assert "/run/tutti" not in {each["Destination"] for each in plain["mounts"]}


@pytest.mark.parametrize("slot", ["shop/web~a", "shop/web~a.2"])
def test_the_number_at_a_site_is_in_a_label_that_old_releases_ignore(slot):
    labels = container_spec.replica_id_labels(slot)
    assert labels[container_spec.REPLICA_ID_LABEL] == "shop/web~a"
    assert container_spec.read_replica_id(labels) == slot
