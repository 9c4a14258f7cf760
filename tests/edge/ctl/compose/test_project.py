"""A whole Compose file."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from edge.ctl.compose.service import keys
from edge.errors import ManifestError
from tests.support.composed import converted, parse

ONE = "services: {web: {image: a.b/c}}"
NAMES = (*keys.TRANSLATED_KEYS, *keys.IGNORED_KEYS, *keys.UNSUPPORTED_KEYS)
WORDS = """
a 1 0.5 true no 80:80 ./a:/b a:/b:ro /c A=1 -1 /dev/a 10s 64m $A ${ [ service:x
/run/docker.sock é ../x /
"""
TEXTS = st.sampled_from(["", *WORDS.split()])
KEYS = st.sampled_from(["type", "source", "target", "test", "file", "path", "resources"])
VALUES = st.recursive(
    TEXTS | st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False),
    lambda inside: st.lists(inside, max_size=3) | st.dictionaries(KEYS | TEXTS, inside, max_size=3),
    max_leaves=6,
)


def refusals(text):
    """What is wrong with a Compose file, line by line."""
    try:
        parse(converted(text, {"a": "x"}))
    except ManifestError as error:
        return str(error).split("\n")
    return []


@settings(deadline=None)
@given(st.dictionaries(st.sampled_from(NAMES), VALUES, max_size=4))
def test_any_service_is_converted_or_refused(fields):
    """By an error that names the file: no traceback, whatever somebody wrote."""
    service = {"image": "a.b/c"} | fields
    text = json.dumps({"services": {"web": service}, "secrets": {"a": {}}})
    places = ("compose.yaml:1: services", "and ")
    assert all(line.startswith(places) for line in refusals(text))


def test_the_name_is_the_file_s_or_its_folder_s():
    """As Compose has it."""
    assert converted(ONE).content["name"] == "shop"
    assert converted(f"name: My_Home\n{ONE}").content["name"] == "my-home"


def test_data_stays_where_it_is():
    """No neighbour begins anew without it."""
    assert converted(ONE).content["workload"]["web"]["failover"] == "none"


def test_a_service_with_a_profile_comes_when_it_is_asked_for():
    """And any service can be left out."""
    text = """
services:
  web: {image: a.b/c}
  tool: {image: a.b/c, profiles: [manual]}
"""
    assert list(converted(text).content["workload"]) == ["web"]
    both = converted(text, profiles=frozenset({"manual"}))
    assert list(both.content["workload"]) == ["web", "tool"]
    with pytest.raises(ManifestError, match="cannot deploy without a service"):
        converted(text, without=frozenset({"web"}))
    with pytest.raises(ManifestError, match=r"cannot exclude 'x': .* tool, web"):
        converted(text, without=frozenset({"x"}))


def test_variables_come_from_the_file_beside_it():
    """Unless the shell has them."""
    text = ONE.replace("a.b/c", "'a.b/c:${TAG}'")
    files = {".env": "TAG=1"}
    assert converted(text, files).content["workload"]["web"]["image"] == "a.b/c:1"
    found = converted(text, files, environment={"TAG": "2"})
    assert found.content["workload"]["web"]["image"] == "a.b/c:2"


def test_any_field_of_a_manifest_can_be_said():
    """What Compose has no word for stands under `x-edge`."""
    text = """
services:
  web:
    image: a.b/c
    environment: {A: 1}
    x-edge: {failover: available, prefer: {role: web}, env: {B: "2"}, calls: [a/b]}
"""
    found = converted(text)
    parse(found)
    table = found.content["workload"]["web"]
    assert (table["failover"], table["prefer"]) == ("available", {"role": "web"})
    assert (table["env"], table["calls"]) == ({"A": "1", "B": "2"}, ["a/b"])


def test_a_fault_of_the_manifest_is_one_of_the_compose_file():
    """With the line where a person can mend it."""
    text = """
services:
  web:
    image: a.b/c
    x-edge: {failover: never}
"""
    with pytest.raises(ManifestError, match=r"^compose.yaml:5: services.web.x-edge"):
        parse(converted(text))


@pytest.mark.parametrize(
    ("more", "is_together"),
    [("", True), (", scale: 2", False), (", x-edge: {failover: available}", False)],
)
def test_services_stay_together_on_one_device(more, is_together):
    """They share folders; who wants copies of one elsewhere has said so."""
    text = f"services: {{web: {{image: a.b/c}}, db: {{image: a.b/c{more}}}}}"
    found = converted(text)
    parse(found)
    assert found.content["together"] == is_together
    assert any("are not shared" in each for each in found.notices) != is_together
    said = converted(f"x-edge: {{together: false}}\n{text}")
    assert said.content["together"] is False


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("web: {image: a.b/c}", "write it under `services:`"),
        ("[]", "write `services:` at the top"),
        ("version: '3'", "cannot find a service"),
        (f"{ONE}\nservcies: {{}}", "did you mean services"),
        ("services: {a_b: {image: a.b/c}, a-b: {image: a.b/c}}", "rename this service"),
        ("services: {web: text}", "write keys and values"),
        ("services: [web]", "write keys and values"),
    ],
)
def test_what_is_no_compose_file_is_told(text, problem):
    """With what to write."""
    with pytest.raises(ManifestError, match=problem):
        converted(text)


def test_a_table_under_x_edge_replaces_a_number():
    """Every service has a number of replicas, and may follow its load instead."""
    extra = "{replicas: {min: 1, max: 3}, resources: {cpus: 1}}"
    found = converted(f"services: {{web: {{image: a.b/c, x-edge: {extra}}}}}")
    assert parse(found).workloads[0].template.scale.max == 3


def test_what_sets_compose_itself_is_named():
    """Half of a home server may stand in the files that it lists."""
    files = {".env": "COMPOSE_FILE=compose.yaml:more.yaml\nCOMPOSE_PROFILES="}
    (told,) = converted(ONE, files).notices
    assert told == "ignored: COMPOSE_FILE: list further files under `include`"


def test_a_name_in_other_letters_is_told_which_to_use():
    """There is one, so "write a name" alone would not help."""
    with pytest.raises(ManifestError, match="in Latin letters"):
        converted(f"name: 店\n{ONE}")
