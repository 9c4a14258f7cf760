"""An application at every site, written as a Compose file."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from edge import manifest
from edge.errors import ManifestError
from edge.model import substitution
from edge.status import revision_diff
from edge.tools.ctl.apply import export
from edge.tools.ctl.compose.selection import ComposeOptions
from edge.tools.ctl.deploy.loading import manifests
from edge.tools.ctl.deploy.revisions import wave_resolution
from edge.tools.ctl.deploy.revisions.site_waves import RolloutDevice
from edge.tools.ctl.output import toml
from tests.support import builders as a
from tests.support.compose_files import converted, parse

SHOP = Path(__file__).with_name("shop")
NAMES = frozenset({"db", "migrate", "web", "till"})
DEVICES = [
    RolloutDevice(f"n{n}", f"shop-{n}", {}, is_running=True, workloads=NAMES) for n in range(30)
]
COMPOSE_DEFAULTS = (
    *("security.", "sysctls.", "resources.pids", "networks", "init", "permissions."),
    *("run.retries", "run.timeout"),
)
"""The settings in which every Compose service follows Docker."""


def signed(written):
    workloads = manifest.resolve(written, dict.fromkeys(manifest.images(written), a.image()))
    revision = a.deployment("shop", 2, workloads=workloads, together=written.together)
    return wave_resolution.with_rollout_settings(revision, written, DEVICES, 1)


def project(top="", db="", web="", settings=""):
    return f"""\
x-edge: {{ {top} }}
services:
  db: {{ image: a.b/db, volumes: ["data:/data"], x-edge: {{ {db} }} }}
  web: {{ image: a.b/web, depends_on: [db], x-edge: {{ {web} }}, {settings} }}
volumes: {{ data: }}
secrets: {{ key: {{ file: key.txt }} }}
"""


def deployment(**parts):
    return signed(parse(converted(project(**parts))))


def test_the_shop_differs_from_its_manifest_only_by_the_defaults_of_compose():
    expected = signed(manifests.load_manifest(SHOP / "shop.toml"))
    actual = signed(manifests.load_manifest(SHOP / "compose.yaml"))
    assert replace(actual, workloads=expected.workloads) == expected
    assert actual.workloads_by_name.keys() == NAMES
    fields = (e for part in revision_diff.diff_revisions(expected, actual) for e in part.fields)
    assert [each for each in fields if not each.path.startswith(COMPOSE_DEFAULTS)] == []


@pytest.mark.parametrize("file", ["shop.toml", "compose.yaml"])
def test_export_keeps_every_setting(file):
    revision = signed(manifests.load_manifest(SHOP / file))
    assert signed(manifest.parse(export.export_manifest(revision).text)) == revision


def test_convert_keeps_every_setting():
    content = manifests.convert_compose(SHOP / "compose.yaml", ComposeOptions()).content
    printed = manifest.parse(toml.format_manifest(content))
    assert signed(printed) == signed(manifests.load_manifest(SHOP / "compose.yaml"))


@pytest.mark.parametrize(
    ("db", "web", "needs", "site_needs"),
    [
        ("every: site", "every: site, replicas: 1", ("db:started",), ()),
        ("every: site, replicas: 2", "every: site, replicas: 2", (), ("db:started",)),
        ("every: site", "every: site, sites: [shop-7]", (), ("db:started",)),
        ("every: site", "every: '*'", (), ("db:started",)),
        ("", "replicas: 2", (), ()),
    ],
)
def test_depends_on_crosses_devices_only_with_every(db, web, needs, site_needs):
    revision = deployment(db=db, web=web)
    assert revision.together == bool(needs)
    assert (revision.workloads[1].needs, revision.workloads[1].site_needs) == (needs, site_needs)


@pytest.mark.parametrize("settings", ["", "deploy: { mode: global }", "scale: 2"])
@pytest.mark.parametrize("own", ["", "every: site, sites: [shop-7]"])
def test_every_at_the_top_is_the_default_of_each_service(settings, own):
    once = deployment(top="every: site", web=own, settings=settings)
    assert once == deployment(db="every: site", web=own or "every: site", settings=settings)


def test_a_service_keeps_its_own_every():
    revision = deployment(top="every: site", web="every: '*'")
    assert [each.every for each in revision.workloads] == ["site", "*"]


@pytest.mark.parametrize("replicate", ["true", "false"])
@pytest.mark.parametrize(
    ("top", "web"), [("together: true", ""), ("", "failover: strict, lease: 20")]
)
def test_a_strict_stack_shares_a_device(top, web, replicate):
    revision = deployment(
        top=top, db=f"failover: strict, lease: 20, replicate: {replicate}", web=web
    )
    assert revision.together
    assert {(each.failover, each.lease) for each in revision.workloads} == {("strict", 20)}
    assert signed(manifest.parse(export.export_manifest(revision).text)) == revision


@pytest.mark.parametrize("text", ["007", "1.10", "True", "1e3"])
def test_a_value_keeps_its_spelling_and_other_texts_stay_literal(text):
    settings = "environment: ['A=@{k} @{site} @@{other} @{A=1}']"
    web = deployment(top=f"values: {{ k: {text} }}", settings=settings).workloads[1]
    assert substitution.workload_on_device(web, DEVICES[7]).env == {
        "A": f"{text} shop-7 @{{other}} @{{A=1}}"
    }


@pytest.mark.parametrize("top", ["sites: [shop-*]", "values: {}", ""])
def test_any_extension_turns_placeholders_on(top):
    web = deployment(top=top, settings="environment: ['A=@{site} @{phone}']").workloads[1]
    assert web.values == ("phone", "site")


def test_values_may_name_more_sites_than_other_tables_have_entries():
    sites = ", ".join(f"shop-{n}: {{ k: {n} }}" for n in range(500))
    web = deployment(top=f"values: {{ site: {{ {sites} }} }}", web="env: { A: '@{k}' }").workloads[
        1
    ]
    assert len(web.value_tables["k"].site) == 500


def test_the_list_of_secret_variables_can_also_declare_a_secret():
    top = "secret: [PIN, pw: { per: site }]"
    web = deployment(
        top=top, web="secrets: { pw: /run/secrets/pw }", settings="environment: [PIN=1]"
    ).workloads[1]
    assert (web.env, web.secrets_per) == ({}, {"pw": "site"})


def test_warns_of_a_value_in_a_mounted_file():
    text = project(top="values: { k: 1 }", settings="volumes: ['./a.conf:/a.conf:ro']")
    assert any("a.conf" in e and "files" in e for e in converted(text, {"a.conf": "@{k}"}).notices)


@pytest.mark.parametrize(
    ("parts", "line"),
    [
        ({"top": "values: { k: }"}, 1),
        ({"top": "values: { k: [1] }"}, 1),
        ({"top": "values: { site: { Shop: { k: 1 } } }"}, 1),
        ({"top": "sites: [Shop]"}, 1),
        ({"top": "rollout: { waves_by: shop }"}, 1),
        ({"top": "secret: { a_b: { per: shop } }"}, 1),
        ({"top": "secret: { key: { per: site } }", "settings": "secrets: [key]"}, 4),
        ({"top": "secret: { token: { per: site } }", "settings": "environment: [TOKEN=abc]"}, 4),
        ({"top": "values: { k: 1 }", "settings": "environment: ['TOKEN=@{k}']"}, 4),
        ({"top": "values: { k: 1 }, secret: [A]", "settings": "environment: ['A=@{k}']"}, 4),
        ({"top": "together: true", "db": "failover: strict", "web": "failover: none"}, 4),
        ({"web": "values: { k: 1 }"}, 4),
        ({"top": "every: [site]"}, 1),
        ({"web": "every: site"}, 4),
        ({"db": "every: site", "web": "every: '*'", "settings": "scale: 2"}, 4),
    ],
)
def test_errors_name_their_line(parts, line):
    with pytest.raises(ManifestError) as caught:
        deployment(**parts)
    assert caught.value.line == line
