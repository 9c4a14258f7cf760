"""The fields of a workload: defaults, contradictions, and advice."""

import msgspec
import pytest

from edge import manifest
from edge.documents import schemas
from edge.errors import ManifestError
from edge.manifest import readers, workloads
from edge.manifest.workload_fields import WORKLOAD_FIELDS
from edge.model import Port, Scale, Ulimit, Workload
from tests.edge.manifest_snippets import refusal, workload


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ('mem_limit = "64m"', "write resources = { memory"),
        ('gpus = "all"', "`devices`"),
        ('health = { tcp = ":80", interval = "9s" }', "write `every`"),
        ('health = { tcp = ":80", retries = 3 }', "write `fail_after`"),
        ('volumes = ["./data:/data"]', '"/srv/data:/data"'),
        ('every = "all"', 'write "*" for all devices'),
    ],
)
def test_syntax_of_other_tools_gets_a_hint(words: str, advice: str) -> None:
    assert advice in refusal(words).problem


def test_defaults_match_the_model_except_replicas_and_failover() -> None:
    default = Workload(name="app", image=workload("").image)
    changed = msgspec.structs.replace(default, replicas=1, failover="available")
    assert workload("") == changed


def test_every_implies_no_replicas_and_no_failover() -> None:
    result = workload('every = "role=sensor"')
    assert (result.replicas, result.failover) == (0, "none")


@pytest.mark.parametrize("failover", ["available", "strict"])
def test_rejects_every_with_failover(failover: str) -> None:
    error = refusal(f'every = "*"\nfailover = "{failover}"')
    assert (error.path, error.line) == ("workload.app.failover", 5)


def test_accepts_every_with_failover_none() -> None:
    assert workload('every = "*"\nfailover = "none"').failover == "none"


def test_per_site_workload_can_fail_over() -> None:
    result = workload('every = "site"')
    assert (result.every, result.replicas, result.failover) == ("site", 0, "available")
    strict = workload('every = "site"\nfailover = "strict"\nlease = "4s"')
    assert (strict.failover, strict.lease) == ("strict", 4.0)


def test_label_may_be_called_site() -> None:
    assert workload('every = "site=till"').failover == "none"
    assert workload('every = "site"\nrequire = ["site=x"]').require == {"site": "x"}


def test_rejects_every_with_replicas() -> None:
    assert "both `every` and `replicas`" in refusal('every = "*"\nreplicas = 3').problem


def test_parses_the_rejoin_policy() -> None:
    assert workload("").rejoin == "keep_longest"
    assert workload('rejoin = "keep_original"').rejoin == "keep_original"
    strict = workload('failover = "strict"\nrejoin = "keep_taker"')
    assert strict.rejoin == "keep_taker"


@pytest.mark.parametrize("failover", ['failover = "none"', 'every = "*"'])
def test_rejects_rejoin_without_failover(failover: str) -> None:
    error = refusal(f'{failover}\nrejoin = "keep_taker"')
    assert (error.path, error.line) == ("workload.app.rejoin", 5)
    assert "never moves" in error.problem


def test_invalid_rejoin_policy_lists_the_choices() -> None:
    assert "keep_original" in refusal('rejoin = "newest"').problem


@pytest.mark.parametrize(("text", "seconds"), [('"3s"', 3.0), ("12.5", 12.5), ('"1h"', 3600.0)])
def test_parses_a_lease_duration(text: str, seconds: float) -> None:
    assert workload(f'failover = "strict"\nlease = {text}').lease == seconds


@pytest.mark.parametrize("text", ['"2999ms"', '"61m"', "0", '"8"', "true"])
def test_rejects_a_lease_out_of_range(text: str) -> None:
    assert refusal(f'failover = "strict"\nlease = {text}').line == 5


@pytest.mark.parametrize("mode", ["", 'failover = "available"', 'every = "*"'])
def test_lease_needs_strict_failover(mode: str) -> None:
    error = refusal(f'lease = "8s"\n{mode}')
    assert (error.path, error.line) == ("workload.app.lease", 4)
    assert 'failover = "strict"' in error.problem


def test_requires_an_image() -> None:
    with pytest.raises(ManifestError, match="without an image") as caught:
        manifest.parse('name = "app"\n[workload.app]\nreplicas = 1\n')
    assert (caught.value.path, caught.value.line) == ("workload.app", 2)


@pytest.mark.parametrize(
    "text", ['{ role = "sensor", "fact.arch" = "arm64" }', '["role=sensor", "fact.arch=arm64"]']
)
def test_labels_are_a_table_or_a_list(text: str) -> None:
    labels = {"role": "sensor", "fact.arch": "arm64"}
    assert workload(f"require = {text}").require == labels
    assert workload(f"prefer = {text}").prefer == labels


def test_rejects_two_values_of_one_label() -> None:
    assert "two values" in refusal('require = ["a=1", "a=2"]').problem


@pytest.mark.parametrize(
    ("require", "path", "line"),
    [
        ('["b=1", "a=2"]', "workload.app.require[1]", 5),
        ('{ b = "1", a = "2" }', "workload.app.require.a", 5),
        ('[\n"b=1",\n"a=2",\n]', "workload.app.require[1]", 7),
    ],
)
def test_rejects_require_that_contradicts_every(require, path, line) -> None:
    error = refusal(f'every = "a=1"\nrequire = {require}')
    assert (error.path, error.line) == (path, line)
    assert 'cannot ask for a=2 where every = "a=1"' in error.problem


@pytest.mark.parametrize("every", ["a=1", "*"])
def test_every_and_require_may_agree(every) -> None:
    result = workload(f'every = "{every}"\nrequire = ["a=1", "b=2"]')
    assert result.require == {"a": "1", "b": "2"}


def test_unquoted_dot_in_a_label_gets_advice() -> None:
    """TOML reads it as a nested table."""
    assert "quote it" in refusal('require = { fact.arch = "arm64" }').problem


@pytest.mark.parametrize("text", ["{ role = 1 }", '{ "Role" = "x" }', '{ "a=b" = "c" }'])
def test_rejects_an_invalid_label(text: str) -> None:
    assert refusal(f"require = {text}").path.startswith("workload.app.require.")


@pytest.mark.parametrize("key", ["command", "entrypoint"])
def test_command_as_a_string_gets_advice(key: str) -> None:
    assert '["sh", "-c", "…"]' in refusal(f'{key} = "sleep 1"').problem
    assert getattr(workload(f'{key} = ["sleep", "1"]'), key) == ("sleep", "1")


def test_command_may_repeat_an_argument() -> None:
    assert workload('command = ["a", "a"]').command == ("a", "a")


def test_number_in_a_command_has_its_position() -> None:
    assert refusal('command = ["sleep", 1]').path == "workload.app.command[1]"


def test_a_list_in_the_environment_is_refused() -> None:
    assert refusal("env = { PORT = [80] }").path == "workload.app.env.PORT"


@pytest.mark.parametrize("name", sorted(readers.RESERVED_ENV))
def test_rejects_a_reserved_variable(name: str) -> None:
    error = refusal(f'env = {{ {name} = "1" }}')
    assert (error.path, error.line) == (f"workload.app.env.{name}", 4)


def test_ulimits_are_numbers_or_pairs() -> None:
    result = workload("ulimits = { nofile = 9, core = { soft = 0, hard = -1 } }")
    assert result.ulimits == {"nofile": Ulimit(soft=9, hard=9), "core": Ulimit(soft=0, hard=-1)}


@pytest.mark.parametrize(
    "limit", ["{ soft = 2, hard = 1 }", "{ soft = -1, hard = 1 }", "-2", '"many"']
)
def test_rejects_an_invalid_ulimit(limit: str) -> None:
    assert refusal(f"ulimits = {{ nofile = {limit} }}").line == 4


def test_rejects_too_many_ports() -> None:
    assert 'network = "host"' in refusal('ports = ["1-100", "201-300"]').problem


@pytest.mark.parametrize("network", ["host", "none"])
def test_ports_need_the_bridge_network(network: str) -> None:
    error = refusal(f'network = "{network}"\nports = [80]')
    assert "leave `ports` out" in error.problem


@pytest.mark.parametrize("second", ["8080:81", "10.0.0.1:8080:80"])
def test_rejects_a_duplicate_host_port(second: str) -> None:
    assert "8080/tcp" in refusal(f'ports = ["8080:80", "{second}"]').problem


def test_port_may_be_both_udp_and_tcp() -> None:
    ports = (Port(host=53, container=53), Port(host=53, container=53, protocol="udp"))
    assert workload('ports = ["53", "53/udp"]').ports == ports


@pytest.mark.parametrize(
    "choice", ['every = "fact.arch=arm64"', 'require = { "fact.arch" = "arm64" }']
)
def test_rejects_selecting_secret_holders_by_a_fact(choice: str) -> None:
    """A stolen device could claim the same fact."""
    error = refusal(f'{choice}\nsecrets = {{ token = "/run/secrets/token" }}')
    assert "use a label you gave it" in error.problem


def test_preferred_fact_is_allowed_with_secrets() -> None:
    """It chooses among devices that may hold the secret anyway."""
    fields = 'prefer = ["fact.arch=arm64"]\nsecrets = { token = "/run/secrets/token" }'
    assert workload(fields).prefer == {"fact.arch": "arm64"}


@pytest.mark.parametrize("key", [key for key, word in workloads.WORKLOAD_KEYS.items() if not word])
def test_every_known_key_is_validated(key: str) -> None:
    """Otherwise a field of the model could be silently ignored."""
    text = f'name = "app"\n[workload.app]\n{key} = 2027-01-01\n'
    text += "" if key == "image" else 'image = "h:1/app:1"\n'
    with pytest.raises(ManifestError) as caught:
        manifest.parse(text)
    assert (caught.value.path, caught.value.line) == (f"workload.app.{key}", 3)


def test_known_keys_match_the_model_fields() -> None:
    known = {key for key, advice in workloads.WORKLOAD_KEYS.items() if not advice}
    fields = {field.name for field in msgspec.structs.fields(Workload)}
    derived = {
        "image_mounts",
        "name",
        "values",
        "scale",
        "site_needs",
        "secrets_per",
        "value_tables",
    }
    derived |= {"site_values", "held"}
    assert known == fields - derived | {"qemu", "build", "via_hub"}


@pytest.mark.parametrize("key", [key for key, word in workloads.WORKLOAD_KEYS.items() if word])
def test_key_of_another_tool_gets_its_hint(key: str) -> None:
    assert workloads.WORKLOAD_KEYS[key] in refusal(f"{key} = 1").problem


def test_schema_limit_error_has_a_position() -> None:
    ports = ", ".join(str(number) for number in range(1, 130))
    error = refusal(f"ports = [{ports}]")
    assert (error.path, error.line) == ("workload.app.ports", 4)


def test_replicas_may_be_a_range() -> None:
    result = workload('replicas = { min = 2, max = 4, cpu = "60 %" }\nresources.cpus = 1')
    assert (result.replicas, result.scale) == (2, Scale(max=4, cpu=60))


@pytest.mark.parametrize(
    ("words", "advice"),
    [
        ("{ max = 4 }", "write resources = { cpus"),
        ("{ min = 2 }", "write max = 4"),
        ("{ min = 5, max = 4 }", "write 4 or less"),
        ('{ max = 4 }\nfailover = "strict"', '"strict": write a number'),
        ("{ max = 4 }\nrun = {}", "for a job"),
        ("{ max = 4, cpu = 0.7 }\nresources.cpus = 1", '"1%" to "99%"'),
        ('{ max = 4, memory = "70%" }', "only `cpu`"),
    ],
)
def test_rejects_an_invalid_replica_range_with_advice(words: str, advice: str) -> None:
    result = refusal(f"replicas = {words}")
    assert advice in result.problem
    assert result.line == 4


def test_http_function_needs_a_newer_schema() -> None:
    """Older devices would open its port to the LAN."""
    assert schemas.required_schema(workload("run = { http = 8095 }"))[0] == 10
    assert schemas.required_schema(workload("run = { called = true }"))[0] == 8
    assert "`ports`" in str(refusal("run = { http = 8095, http_private = false }"))


@pytest.mark.parametrize(
    "lines",
    [
        'run = { http = 80, methods = ["GET"] }',
        'run = { topic = "mqtts://mqtt.lan/a" }',
        'run = { topic = "mqtt://mqtt.lan/a", username = "me" }',
    ],
)
def test_trigger_options_need_a_newer_schema(lines: str) -> None:
    assert schemas.required_schema(workload(lines))[0] == 11


@pytest.mark.parametrize(
    ("keys", "wrong"),
    [
        ('topic = "mqtt://me:hunter2@mqtt.lan:x/a"', "topic"),
        ('topic = "mqtt://mqtt.lan/a", username = "me", password = "hunter2"', "password"),
        (
            'topic = "mqtt://a.lan/a", username = "me", password_secret = "hunter2"',
            "password_secret",
        ),
        ('topic = "mqtt://mqtt.lan/a", ca_file = "/ca.pem"', "ca_file"),
        ('topic = "mqtts://mqtt.lan/a", ca_file = "/other.pem"', "ca_file"),
        ('topic = "mqtt://mqtt.lan/a", methods = ["GET"]', "methods"),
        ('http = 80, username = "me"', "username"),
        ("http = 80, methods = []", "methods"),
    ],
)
def test_rejects_an_unusable_trigger_option_without_quoting_a_password(keys, wrong) -> None:
    error = refusal(f'files = {{ "/ca.pem" = "ca.pem" }}\nrun = {{ {keys} }}')
    assert error.path == f"workload.app.run.{wrong}"
    assert "hunter2" not in str(error)


def test_function_supports_service_fields() -> None:
    """Its device listens for it, so it needs no network of its own."""
    lines = 'run = { http = 80 }\nnetwork = "none"\naccepts = ["a/b"]\naliases = ["x"]'
    result = workload(f'{lines}\nreach = "fleet"\nports = ["8080:80"]')
    assert (result.run.http, result.ports[0].host) == (80, 8080)
    assert refusal(f'{lines}\nports = ["8080:81"]').path == "workload.app.ports"


def test_rejects_a_privileged_port_for_a_function() -> None:
    """edge-node lacks the capability for ports below 1024."""
    error = refusal('run = { http = 8095 }\nports = [8095, "443:8095"]')
    assert (error.path, error.line) == ("workload.app.ports[1]", 5)
    assert '"8080:8095"' in str(error)


def test_the_field_table_has_every_field_of_the_model() -> None:
    assert WORKLOAD_FIELDS.keys() == {*Workload.__struct_fields__, "qemu", "build", "via_hub"}


def test_every_declared_key_has_a_reader() -> None:
    """Without ``parse`` or ``read``, a key would be accepted and then ignored."""
    read_for_the_draft = {"build", "disk", "files", "image", "mounts", "qemu", "seeds", "via_hub"}
    declared = {key: field for key, field in WORKLOAD_FIELDS.items() if field.schema}
    unread = {key for key, field in declared.items() if not (field.parse or field.read)}
    assert unread == read_for_the_draft
