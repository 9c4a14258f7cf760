"""Top-level keys, checks across workloads, and invalid TOML."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import manifest
from edge.errors import ManifestError

ONE = '[workload.web]\nimage = "h:1/web:1"\n'
ROLLOUT = """
[rollout]
strategy = "canary"
waves = ["1", "100%"]
"""


def refusal(text: str) -> ManifestError:
    """Return the error of a text."""
    with pytest.raises(ManifestError, match="cannot ") as caught:
        manifest.parse(text, file="web.toml")
    return caught.value


def test_minimal_manifest_needs_a_name_and_an_image() -> None:
    parsed = manifest.parse(f'name = "web"\n{ONE}', file="web.toml")
    assert (parsed.name, parsed.workloads[0].image) == ("web", "h:1/web:1")


def test_workloads_are_sorted_by_name() -> None:
    """Moving a table in the file must not change what is signed."""
    text = 'name = "x"\n[workload.b]\nimage = "h:1/b"\n[workload.a]\nimage = "h:1/a"\n'
    assert [draft.name for draft in manifest.parse(text).workloads] == ["a", "b"]


def test_parses_a_rollout_with_its_line() -> None:
    parsed = manifest.parse(f'name = "web"\n{ONE}{ROLLOUT}')
    assert parsed.rollout is not None
    assert (parsed.rollout.template.strategy, parsed.rollout.line) == ("canary", 5)
    assert manifest.parse(f'name = "web"\n{ONE}').rollout is None


def test_requires_a_name() -> None:
    assert "without a name" in refusal(ONE).problem


@pytest.mark.parametrize("text", ['name = "web"', 'name = "web"\nworkload = {}'])
def test_requires_a_workload(text: str) -> None:
    assert "no workload at all" in refusal(text).problem


def test_rejects_an_invalid_name() -> None:
    assert "lower-case letters" in refusal(f'name = "Web"\n{ONE}').problem


def test_invalid_workload_name_has_its_line() -> None:
    error = refusal('name = "web"\n\n[workload.Web]\nimage = "h:1/web"\n')
    assert (error.path, error.line) == ("workload.Web", 3)


def test_workload_must_be_a_table() -> None:
    error = refusal('name = "web"\nworkload.web = "h:1/web"\n')
    assert (error.path, error.line) == ("workload.web", 2)


@pytest.mark.parametrize(("key", "advice"), [("workloads", "workload"), ("services", "Compose")])
def test_rejects_an_unknown_table(key: str, advice: str) -> None:
    assert advice in refusal(f'name = "web"\n[{key}.web]\n').problem


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ('name = "a"\nname = "b"\n', 2),
        (f'name = "web"\n{ONE}{ONE}', 4),
        (f'name = "web"\n{ONE}env = {{ A = "1", A = "2" }}\n', 4),
    ],
)
def test_duplicate_key_has_the_line_of_the_second(text: str, line: int) -> None:
    error = refusal(text)
    assert "cannot use one name twice" in error.problem
    assert error.line == line


def test_syntax_error_has_its_line() -> None:
    error = refusal('name = "web"\nreplicas = three\n')
    assert (error.line, "column 12" in error.problem) == (2, True)
    copied = refusal("name = “web”")
    assert copied.problem.endswith("'“' (U+201C) only looks right there: type it anew")


@pytest.mark.parametrize("text", ["a = " + "[" * 5000, "a = " + "9" * 5000, "\ud800"])
def test_pathological_text_raises_manifest_error(text: str) -> None:
    assert "cannot read this as TOML" in refusal(text).problem


def test_rejects_a_large_file() -> None:
    assert "at most 524288" in refusal("#" * 524289).problem


def test_rejects_too_many_workloads() -> None:
    tables = "".join(f'[workload.w{n}]\nimage = "h:1/w"\n' for n in range(65))
    assert "at most 64" in refusal(f'name = "web"\n{tables}').problem


@given(st.text(max_size=60) | st.binary(max_size=60).map(lambda raw: raw.decode("latin")))
def test_arbitrary_text_raises_only_manifest_error(text: str) -> None:
    with pytest.raises(ManifestError):
        manifest.parse(text)


TWO = """
name = "shop"
together = true

[workload.db]
image = "h:1/db:1"
{}

[workload.web]
image = "h:1/web:1"
{}
"""


def test_together_colocates_workloads() -> None:
    assert manifest.parse(TWO.format("", "")).together
    assert not manifest.parse(f'name = "web"\n{ONE}').together
    both = 'every = "site"', 'every = "site"'
    assert manifest.parse(TWO.format(*both)).together
    assert manifest.parse(TWO.format("replicas = 0", "replicas = 3")).together


@pytest.mark.parametrize(
    ("one", "other", "key", "fragment"),
    [
        ("", 'replicas = 2\nports = ["80:80"]', "ports", "2 times on one device"),
        ('every = "site"', "", "every", '"", where db has "site"'),
        ('failover = "none"', 'failover = "strict"', "failover", 'where db has "none"'),
        ('rejoin = "keep_taker"', "", "rejoin", "keep_longest"),
        ('sites = ["a"]', 'sites = ["b"]', "sites", "other sites than db"),
        ('require = ["d=1"]', 'require = ["d=2"]', "require", "where db asks for 1"),
        ('ports = ["80:80"]', 'ports = ["80:81"]', "ports", "port 80/tcp as db does"),
    ],
)
def test_rejects_workloads_that_cannot_be_colocated(
    one: str, other: str, key: str, fragment: str
) -> None:
    error = refusal(TWO.format(one, other))
    assert error.path == f"workload.web.{key}"
    assert fragment in error.problem


def test_a_member_without_a_mode_takes_that_of_its_group() -> None:
    parsed = manifest.parse(TWO.format("", 'failover = "strict"\nlease = "20s"'))
    assert {(e.template.failover, e.template.lease) for e in parsed.workloads} == {("strict", 20)}


def test_members_of_a_strict_group_need_the_same_lease() -> None:
    strict = 'failover = "strict"'
    assert manifest.parse(TWO.format(strict, strict)).together
    assert refusal(TWO.format(strict, f'{strict}\nlease = "20s"')).path == "workload.web.lease"


def bound(text: str) -> manifest.Manifest:
    """Return a manifest whose workloads run on n1."""
    return manifest.bound(manifest.parse(text, file="web.toml"), "n1", text)


def test_bound_pins_workloads_by_a_label() -> None:
    """Devices check the label, so the hub cannot choose another device."""
    result = bound(TWO.format('require = ["disk=ssd"]', ""))
    db, web = (each.template.require for each in result.workloads)
    assert (db, web) == ({"disk": "ssd", "node": "n1"}, {"node": "n1"})
    (alone,) = bound(f'name = "web"\n{ONE}').workloads
    assert alone.template.require == {"node": "n1"}


@pytest.mark.parametrize(
    ("field", "path", "fragment"),
    [
        ('every = "site"', "workload.web.every", "it is one for each site"),
        ('require = ["node=n2"]', "workload.web.require", "it asks for node=n2"),
    ],
)
def test_bound_rejects_a_workload_for_other_devices(field: str, path: str, fragment: str) -> None:
    with pytest.raises(ManifestError, match=fragment) as caught:
        bound(f'name = "web"\n{ONE}{field}\n')
    assert (caught.value.path, caught.value.line) == (path, 4)


def test_bound_requires_together_for_several_workloads() -> None:
    with pytest.raises(ManifestError, match="together = true"):
        bound(TWO.format("", "").replace("true", "false"))


LISTENS = f'name = "web"\n{ONE}run = {{{{ topic = "mqtt://{{}}/a" }}}}\n{{}}\n'
BROKER = '[workload.broker]\nimage = "h:1/broker:1"\n'


@pytest.mark.parametrize(
    ("host", "more"),
    [
        ("10.0.0.5", ""),
        ("[2001:db8::5]", ""),
        ("mqtt.lan", ""),
        ("broker", 'calls = ["site/broker"]'),
        ("broker", f"{BROKER}serves = [1883]"),
        ("broker", f'{BROKER}serves = ["exposed"]'),
        ("mqtt", f'{BROKER}serves = [1883]\naliases = ["mqtt"]'),
    ],
)
def test_accepts_a_broker_address_or_callable_service(host: str, more: str) -> None:
    assert manifest.parse(LISTENS.format(host, more))


@pytest.mark.parametrize(
    ("host", "more", "advice"),
    [
        ("nobody", 'calls = ["site/broker"]', 'calls = ["DEPLOYMENT/nobody"]'),
        ("broker", BROKER, "serves = [1883] in [workload.broker]"),
        ("broker", f'network = "none"\n{BROKER}serves = [1883]', "leave `network` out"),
    ],
)
def test_rejects_an_unreachable_broker(host: str, more: str, advice: str) -> None:
    """The function would wait for ever."""
    error = refusal(LISTENS.format(host, more))
    assert (error.path, error.line) == ("workload.web.run.topic", 4)
    assert advice in str(error)


def test_colocated_functions_cannot_publish_the_same_port() -> None:
    posted = "run = { http = 8095 }"
    assert manifest.parse(TWO.format(posted, posted))
    both = [f"{posted}\nports = [8095]"] * 2
    assert "cannot publish port 8095/tcp" in str(refusal(TWO.format(*both)))
