"""Resources, security and health of a workload."""

import pytest

from edge import manifest
from edge.errors import ManifestError
from edge.model import Health, Log, Resources, Security, Serve, Workload


def workload(fields: str) -> Workload:
    """Return the workload with these lines."""
    text = f'name = "app"\n[workload.app]\nimage = "h:1/app:1"\n{fields}\n'
    return manifest.parse(text).workloads[0].template


def refusal(fields: str) -> ManifestError:
    """Return the error of a workload with these lines."""
    with pytest.raises(ManifestError, match="cannot ") as caught:
        workload(fields)
    return caught.value


def test_resources_are_read() -> None:
    """Sizes in bytes, cores as they are."""
    said = 'memory = "32MiB", cpus = 1, pids = 10, ephemeral_storage = "1GiB"'
    found = workload(f"resources = {{ {said} }}").resources
    assert found == Resources(memory=2**25, cpus=1.0, pids=10, ephemeral_storage=2**30)


@pytest.mark.parametrize(
    "field",
    ["memory = 32", 'memory = "32"', "cpus = 0", "cpus = 0.001", "cpus = nan",
     'cpus = "1"', "pids = 0", "pids = 1.5", "disk = 1",
     "ephemeral_storage = 100"],
)  # fmt: skip
def test_bad_resources_are_refused(field: str) -> None:
    """A forgotten unit, no number, less than the kernel can do."""
    key = field.partition(" ")[0]
    assert refusal(f"resources = {{ {field} }}").path == f"workload.app.resources.{key}"


def test_the_limit_of_other_tools_is_named() -> None:
    """Kubernetes has a hyphen in it, Nomad another word."""
    for key in ("ephemeral-storage", "disk"):
        said = str(refusal(f'resources = {{ {key} = "1GiB" }}'))
        assert "write `ephemeral_storage`" in said


def test_a_log_is_bounded_on_disk_or_in_memory() -> None:
    """What is usual is not signed: devices of the first release read no such field."""
    found = workload('log = { keep = "memory", size = "4MiB" }').log
    assert found == Log(keep="memory", size=2**22)
    assert workload('log = { keep = "disk", size = "1MiB" }').log is None


@pytest.mark.parametrize(
    "field",
    ['keep = "none"', 'size = "1KiB"', 'size = "2GiB"', "size = 0",
     'size = "65MiB", keep = "memory"', 'driver = "journald"'],
)  # fmt: skip
def test_a_log_that_is_no_bound_is_refused(field: str) -> None:
    """Too little to read, or enough to fill a disk."""
    key = field.partition(" ")[0]
    assert refusal(f"log = {{ {field} }}").path == f"workload.app.log.{key}"


def test_capabilities_have_one_spelling_and_order() -> None:
    """What is signed does not depend on how it was typed."""
    found = workload('security = { capabilities = ["CAP_SYS_TIME", "net_admin"] }')
    assert found.security.capabilities == ("NET_ADMIN", "SYS_TIME")


def test_a_capability_twice_is_refused_in_any_spelling() -> None:
    """The second is pointed at."""
    error = refusal('security = { capabilities = ["CHOWN", "CAP_CHOWN"] }')
    assert error.path == "workload.app.security.capabilities[1]"


@pytest.mark.parametrize(
    ("text", "is_on"),
    [("true", True), ("false", False), ('"unconfined"', False), ('"default"', True)],
)
def test_seccomp_is_a_switch_or_a_word(text: str, is_on: bool) -> None:
    """Both are known from other tools."""
    assert workload(f"security = {{ seccomp = {text} }}").security.seccomp is is_on


@pytest.mark.parametrize("text", ['"off"', "0"])
def test_another_word_for_seccomp_is_refused(text: str) -> None:
    """A profile's path for instance."""
    assert refusal(f"security = {{ seccomp = {text} }}").path.endswith(".seccomp")


def test_the_other_switches_are_read() -> None:
    """One weakens, one hardens."""
    found = workload("security = { privileges = true, read_only = true }").security
    assert found == Security(privileges=True, read_only=True)


def test_no_health_is_none() -> None:
    """Running is then all there is to say."""
    assert workload("").health is None


def test_health_is_read() -> None:
    """Durations in seconds."""
    text = 'tcp = ":80", every = "2s", timeout = 1, start_period = "1m", fail_after = 5'
    expected = Health(tcp=":80", every=2, timeout=1, start_period=60, fail_after=5)
    assert workload(f"health = {{ {text} }}").health == expected


@pytest.mark.parametrize("probe", ['http = "http://:80/"', 'tcp = ":80"', 'command = ["true"]'])
def test_each_probe_alone_is_enough(probe: str) -> None:
    """Three ways to ask."""
    assert workload(f"health = {{ {probe} }}").health is not None


@pytest.mark.parametrize(
    "probes", ["", 'every = "1s"', 'tcp = ":80", command = ["x"]', 'tcp = ""', "command = []"]
)
def test_any_other_number_of_probes_is_refused(probes: str) -> None:
    """Two could disagree, none says nothing."""
    assert "exactly one of" in refusal(f"health = {{ {probes} }}").problem


def test_a_probe_over_a_network_needs_one() -> None:
    """Nobody can connect to a container without a network."""
    error = refusal('network = "none"\nhealth = { tcp = ":80" }')
    assert error.path == "workload.app.health.tcp"
    assert workload('network = "none"\nhealth = { command = ["x"] }').health


@pytest.mark.parametrize("field", ['every = "10ms"', 'timeout = "0s"', "fail_after = 0"])
def test_a_probe_that_asks_too_much_is_refused(field: str) -> None:
    """A device has other work to do."""
    assert "must be from" in refusal(f'health = {{ tcp = ":80", {field} }}').problem


def test_a_workload_says_what_it_serves_and_to_whom() -> None:
    """Ports inside the container, and workloads of other deployments."""
    found = workload(
        """serves = [5432, "53/udp"]
        calls = ["shop/db", "shop/queue"]
        accepts = ["reports/daily"]"""
    )
    assert found.serves == (Serve(port=5432), Serve(port=53, protocol="udp"))
    assert found.calls == ("shop/db", "shop/queue")
    assert found.accepts == ("reports/daily",)
    assert found.publish == "node"
    assert workload('ports = ["8080:80"]\npublish = "site"').publish == "site"
    assert workload('serves = [80]\nreach = "fleet"').reach == "fleet"


@pytest.mark.parametrize(
    ("fields", "path", "advice"),
    [
        ('serves = [80, "80/tcp"]', "serves[1]", '"80/tcp" twice'),
        ('calls = ["shop/db", "shop/db"]', "calls[1]", '"shop/db" twice'),
        ('calls = ["shop/db", "app/db"]', "calls[1]", "all workloads of this"),
        ('serves = [1]\naccepts = ["app/db"]', "accepts[0]", "all workloads of this"),
        ('accepts = ["shop/db"]', "accepts", "write serves"),
        ('serves = [80]\nnetwork = "host"', "serves", "no address of its own"),
        ('serves = [80]\nnetwork = "none"', "serves", 'with network = "none"'),
        ('calls = ["shop/db"]\nnetwork = "none"', "calls", 'with network = "none"'),
        (f"serves = {list(range(1, 130))}", "serves", "at most 128"),
        ('publish = "site"', "publish", "write ports"),
        ('reach = "fleet"', "reach", "write serves"),
        ('ports = ["80:80"]\npublish = "lan"', "publish", "node"),
        (
            'ports = ["81:81", "127.0.0.1:80:80"]\npublish = "site"',
            "ports[1]",
            "without an address",
        ),
        ("serve = [80]", "serve", "did you mean serves?"),
        ("accept = []", "accept", "did you mean accepts?"),
    ],
)
def test_what_nobody_could_call_is_refused(fields, path, advice) -> None:
    """With the place of what is wrong."""
    error = refusal(fields)
    assert error.path == f"workload.app.{path}"
    assert advice in error.problem


def test_who_shares_the_devices_network_may_call() -> None:
    """It only has no address of its own to answer at."""
    assert workload('network = "host"\ncalls = ["shop/db"]').calls == ("shop/db",)


@pytest.mark.parametrize("name", ["localhost", "8", "10", "0x1f"])
def test_a_name_that_stands_for_an_address_serves_nothing(name) -> None:
    """Whoever called it would be connected with something else."""
    text = f'name = "app"\n[workload.{name}]\nimage = "h:1/app:1"\n'
    with pytest.raises(ManifestError, match=f"under the name {name}"):
        manifest.parse(f"{text}serves = [80]\n")
    assert manifest.parse(text).workloads[0].name == name


def test_the_ports_of_an_image_may_be_served() -> None:
    """They are known when it is looked up."""
    text = 'name = "a"\n[workload.db]\nimage = "h:1/db:1"\nserves = {}\n'
    (draft,) = manifest.parse(text.format('[80, "exposed"]')).workloads
    assert (draft.template.serves, draft.is_exposed) == ((Serve(port=80),), True)
    (draft,) = manifest.parse(text.format("[80]")).workloads
    assert not draft.is_exposed


@pytest.mark.parametrize(
    ("fields", "problem"),
    [
        ('aliases = ["db"]', "write serves"),
        ('serves = [1]\naliases = ["app"]', "the workload's name"),
        ('serves = [1]\naliases = ["a b"]', "a name that programs look up"),
        ('serves = [1]\naliases = ["17"]', "a name that programs look up"),
        ('hosts = { "till" = "till.example" }', 'an address such as "192.0.2.10"'),
        ('sysctls = { "vm.swappiness" = 1 }', "others are set on the device"),
        ('sysctls = { "net.core.somaxconn" = "1\\n2" }', 'such as 1 or "1024 65535"'),
        ('network = "host"\nsysctls = { "net.a" = 1 }', "kernel's network"),
    ],
)
def test_names_and_settings_of_the_kernel_are_checked(fields: str, problem: str) -> None:
    """Where a person reads the answer."""
    with pytest.raises(ManifestError) as caught:
        workload(fields)
    assert problem in caught.value.problem


def test_settings_of_the_kernel_are_read() -> None:
    """A number is text for the kernel."""
    text = 'sysctls = { "net.ipv4.ip_forward" = 1, "kernel.sem" = "250 32000 100 128" }'
    assert workload(text).sysctls["net.ipv4.ip_forward"] == "1"
