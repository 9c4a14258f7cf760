"""The manifest's JSON Schema agrees with the parser and with the manual."""

import re
import textwrap
from contextlib import nullcontext
from pathlib import Path

import pytest
import tomli
from jsonschema import Draft7Validator

from edge import manifest
from edge.errors import ManifestError
from edge.manifest import json_schema, sections
from edge.manifest.fields import TomlTable

ROOT = Path(__file__).parents[2]
SCHEMA = json_schema.manifest_schema()
VALIDATOR = Draft7Validator(SCHEMA)
EVERY_TABLE = """
name = "a"
[workload.service]
mounts = { "/model" = { build = "model" } }
image = "registry.example/a:1"
replicas = { max = 2 }
resources = { cpus = 1 }
health = { tcp = ":80" }
busy = { tcp = ":80" }
hours = { opens = "@daily", lasts = 60 }
ulimits = { nofile = { soft = 1 } }
secrets = { token = "/run/secrets/token" }
permissions = { "/run/secrets/token" = { uid = 1 } }
[workload.db]
image = "registry.example/a:1"
volumes = ["data:/data"]
replicate = { copies = 2 }
backup = { repository = "s3:s3.example/a", password_secret = "pw", keep = "all" }
collect = [{ topic = "mqtt://broker.lan/+", values = { t = "." } }]
alerts = { warm = { metric = "t", above = 8 } }
[workload.elected]
image = "registry.example/a:1"
every = "*"
leader = { lease = "4s" }
[workload.job]
build = { secrets = { token = { env = "TOKEN" } } }
run = {}
[secret]
token = { per = "site" }
[rollout]
window = { opens = "@daily", lasts = "1h" }
"""


def tables(schema, path=()):
    """Yield the path and properties of each table with fixed keys; "*" is any name."""
    if "properties" in schema:
        yield path, schema["properties"]
    for key, inner in schema.get("properties", {}).items():
        yield from tables(inner, (*path, key))
    for inner in schema.get("anyOf", ()):
        yield from tables(inner, path)
    if inner := schema.get("additionalProperties") or schema.get("items"):
        yield from tables(inner, (*path, "*"))


def documented_manifests():
    for path in sorted((ROOT / "docs").rglob("*.toml")):
        yield path.name, path.read_text()
    for path in sorted([ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]):
        for block in re.findall(r"```toml[^\n]*\n(.*?)```", path.read_text(), re.DOTALL):
            yield path.name, textwrap.dedent(block)


def test_is_a_valid_schema_that_describes_every_key():
    Draft7Validator.check_schema(SCHEMA)
    assert all(key["description"] for _, keys in tables(SCHEMA) for key in keys.values())


def test_has_the_same_keys_as_the_parser(monkeypatch):
    accepted = {("values",): {"site", "node"}}  # the user chooses its other keys

    def record(table, known):
        names = {
            "service",
            "db",
            "elected",
            "job",
            "nofile",
            "token",
            "/run/secrets/token",
            "/model",
            "warm",
            0,
        }
        path = tuple("*" if each in names else each for each in table.place.path)
        accepted[path] = {key for key, hint in known.items() if not hint}

    monkeypatch.setattr(TomlTable, "check_keys", record)
    manifest.parse(EVERY_TABLE)
    assert {path: set(keys) for path, keys in tables(SCHEMA)} == accepted
    VALIDATOR.validate(tomli.loads(EVERY_TABLE))


def test_accepts_every_manifest_in_the_manual():
    """An excerpt gets the required keys that it leaves out."""
    checked = 0
    for page, text in documented_manifests():
        is_upgrade_file = text.startswith(("[system.", "packages = "))
        if is_upgrade_file or not re.search(r"^\[(workload\.|rollout\])", text, re.MULTILINE):
            continue
        content = {"name": "a", "workload": {"a": {}}, **tomli.loads(text)}
        for workload in content["workload"].values():
            if "disk" not in workload and "build" not in workload:
                workload.setdefault("image", "registry.example/a:1")
        assert [error.message for error in VALIDATOR.iter_errors(content)] == [], page
        checked += 1
    assert checked > 30


@pytest.mark.parametrize(
    "line",
    ["replica = 1", 'replicas = "2"', 'failover = "no"', 'shm_size = "5k"', 'disk = "a.b/c"'],
)
def test_rejects_common_mistakes(line):
    assert not VALIDATOR.is_valid(tomli.loads(f'name = "a"\n[workload.a]\nimage = "a.b/c"\n{line}'))


@pytest.mark.parametrize(
    ("line", "is_valid"),
    [
        ("ports = [70000]", False),
        ("ports = [0]", False),
        ('ports = ["abc"]', False),
        ("serves = [70000]", False),
        ('serves = ["abc"]', False),
        ('volumes = ["data"]', False),
        ("health = {}", False),
        ('health = { tcp = ":80", command = ["true"] }', False),
        ('ports = [65535, "53/udp", "10.0.0.1:81:80", "[::1]:82:80/tcp", "90-91:92-93"]', True),
        (f'serves = [1, "53/udp", "{sections.EXPOSED_PORTS_KEYWORD}"]', True),
        ('volumes = ["data:/data", "/srv/a b:/x:ro"]', True),
    ],
)
def test_agrees_with_the_parser_on_ports_volumes_and_health_checks(line, is_valid):
    text = f'name = "a"\n[workload.a]\nimage = "a.b/c:1"\n{line}'
    assert VALIDATOR.is_valid(tomli.loads(text)) == is_valid
    with nullcontext() if is_valid else pytest.raises(ManifestError):
        manifest.parse(text)
