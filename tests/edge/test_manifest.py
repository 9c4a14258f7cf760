"""Complete manifests: parsed, resolved, signed and decoded again."""

import contextlib
import re
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import documents, envelope, manifest
from edge.documents import Deployment
from edge.errors import ManifestError
from edge.manifest import WaveDraft
from edge.model import Health, Image, Port, Resources, Security, Workload
from edge.rollout.shapes import Rollout, Window
from tests.edge.manifest_strategies import ALL_TEXTS, FIELDS, HOSTS, NAMES, subset, text_of
from tests.support import builders

WEB = """\
# Three replicas of a small web server, moved to a neighbour when a device dies.
name = "web"

[workload.web]
image = "10.90.0.1:5000/web:1"
ports = ["8080:80"]
env = { GREETING = "hello" }
replicas = 3
failover = "available"
resources = { memory = "32MiB", cpus = 0.25 }
health = {
  http = "http://:80/healthz",
  every = "1s",
  fail_after = 3,
}
"""
SENSOR = """\
# One on every device that carries the label, never moved.
name = "sensor"

[workload.reader]
image = "10.90.0.1:5000/web:1"
every = "role=sensor"
failover = "none"
secrets = { token = "/run/secrets/token" }
"""
RECORDER = """\
# A singleton that must never run twice.
name = "recorder"

[workload.recorder]
image = "10.90.0.1:5000/web:1"
replicas = 1
failover = "strict"
health = { tcp = ":80", every = "2s", fail_after = 3 }
"""
NEXT_WEB = """\
# The next version, one device first, then the rest; rolls back when health fails.
name = "web"

[workload.web]
image = "10.90.0.1:5000/web:2"
ports = ["8080:80"]
replicas = 3

[rollout]
strategy = "canary"
waves = ["1", "100%"]
healthy_for = "3s"
max_unavailable = 1
progress_deadline = "60s"
on_failure = "rollback"
"""
PINNED = builders.image(reference="10.90.0.1:5000/web", tag="1")


def signed_and_read(text: str, image: Image = PINNED) -> documents.Document:
    """Return the manifest's deployment after signing, encoding and decoding."""
    parsed = manifest.parse(text)
    workloads = manifest.resolve(parsed, dict.fromkeys(manifest.images(parsed), image))
    sent = builders.deployment(parsed.name, workloads=workloads)
    travelled = envelope.decode(documents.sign(sent, builders.OPERATOR))
    read = documents.parse(travelled.payload_type, travelled.body)
    assert read == sent
    return read


def test_parses_a_web_server() -> None:
    web = manifest.parse(WEB).workloads[0].template
    assert web.ports == (Port(host=8080, container=80),)
    assert web.resources == Resources(memory=2**25, cpus=0.25)
    assert web.health == Health(http="http://:80/healthz", every=1.0, fail_after=3)


def test_parses_a_per_device_sensor() -> None:
    reader = manifest.parse(SENSOR).workloads[0].template
    assert (reader.every, reader.replicas) == ("role=sensor", 0)
    assert reader.secrets == {"token": "/run/secrets/token"}


def test_parses_a_strict_singleton() -> None:
    recorder = manifest.parse(RECORDER).workloads[0].template
    assert (recorder.replicas, recorder.failover) == (1, "strict")
    assert (recorder.lease, recorder.rejoin) == (8.0, "keep_longest")


def test_parses_a_canary_rollout() -> None:
    rollout = manifest.parse(NEXT_WEB).rollout
    assert rollout is not None
    assert rollout.waves == (WaveDraft(count=1), WaveDraft(share=10_000))
    assert (rollout.template.healthy_for, rollout.template.on_failure) == (3.0, "rollback")


@pytest.mark.parametrize("text", [WEB, SENSOR, RECORDER])
def test_parsed_manifest_can_be_signed(text: str) -> None:
    assert isinstance(signed_and_read(text), Deployment)


@given(st.dictionaries(HOSTS, subset(FIELDS), min_size=1, max_size=2))
def test_any_valid_manifest_survives_signing(tables: dict[str, dict[str, Any]]) -> None:
    assert isinstance(signed_and_read(text_of(tables)), Deployment)


ANY = st.recursive(
    ALL_TEXTS | st.integers() | st.floats() | st.booleans(),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(NAMES, inner, max_size=2),
    max_leaves=5,
)


@given(st.dictionaries(st.sampled_from([*FIELDS, "every", "network"]), ANY, max_size=4))
def test_any_value_in_any_field_is_accepted_or_raises_manifest_error(table: dict[str, Any]) -> None:
    with contextlib.suppress(ManifestError):
        assert isinstance(signed_and_read(text_of({"app": table})), Deployment)


DOCS = Path(__file__).parents[2] / "docs"
REFERENCE = (DOCS / "reference/manifest.md").read_text()
GUIDES = ("guides/service-discovery", "guides/ingress", "guides/placement")
PAGES = REFERENCE + "".join((DOCS / f"{name}.md").read_text() for name in GUIDES)
EXAMPLES = re.findall(r"```toml\n(.*?)```", PAGES, re.DOTALL)
EXAMPLES += [path.read_text() for path in sorted(DOCS.glob("examples/*.toml"))]


@pytest.mark.parametrize("text", EXAMPLES)
def test_documented_example_can_be_signed(text: str) -> None:
    assert isinstance(signed_and_read(text), Deployment)


@pytest.mark.parametrize("shape", [Workload, Resources, Health, Security, Rollout, Window])
def test_reference_documents_every_field(shape: type[msgspec.Struct]) -> None:
    keys = {field.name for field in msgspec.structs.fields(shape)}
    tables = {"resources", "health", "security", "window"}
    keys -= {"values", "scale"}  # written as placeholders, and under `replicas`
    keys -= {"value_tables", "secrets_per", "site_needs", "written_waves"}  # derived from others
    keys -= {"fleet_id", "site_values", "held"}
    keys -= {"image_mounts", "templates"}  # written under `mounts`, and as placeholders
    rows = set(re.findall(r"^\| `([a-z_]+)` \|", REFERENCE, re.MULTILINE))
    assert keys - tables - rows == set()
