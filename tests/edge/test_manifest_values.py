"""`[values]`, from the manifest to the plan and the device."""

import msgspec
import pytest

from edge import documents, envelope, manifest, placement
from edge.documents import schemas
from edge.errors import ConfigError, ManifestError
from edge.placement import NodeView
from edge.rollout import replacement
from edge.status import revision_diff
from edge.tools.ctl.apply import export
from edge.tools.ctl.deploy.fitting import running_values
from edge.tools.ctl.deploy.loading import manifests
from edge.tools.ctl.deploy.loading.request import build_request
from edge.tools.ctl.deploy.previews import plan, value_plan
from edge.tools.ctl.deploy.revisions import port_conflicts
from edge.tools.ctl.deploy.revisions.site_waves import RolloutDevice
from edge.tools.ctl.output import bundle_fields, scrub
from node.desired import desired_replicas
from node.rollout.limits import LocalDevice
from tests.support import builders as a

NODES = {f"n{n}": NodeView(name=f"n{n}", site=f"s{n}") for n in (1, 2)}
PLACES = {"shop/web~s1": "n1", "shop/web~s2": "n2"}
ALL_LEVELS = 'k = "default"\nsite.s1.k = "site"\nnode.n1.k = ""'


def parsed(values, use='env.A = "@{k}"', names=("web",)):
    tables = (f'[workload.{name}]\nimage = "a.b/c:1"\nevery = "site"\n{use}\n' for name in names)
    text = f'name = "shop"\n[values]\n{values}\n{"".join(tables)}'
    return manifest.with_files(manifest.parse(text), str.encode)  # a file contains its name


def signed(written):
    images = dict.fromkeys(manifest.images(written), a.image())
    return a.deployment("shop", workloads=manifest.resolve(written, images))


def on_device(revision, name="n1", site="s1", labels=()):
    place = a.place("shop/web.1")
    place = msgspec.structs.replace(place, slot=f"shop/web~{site}")
    status = LocalDevice(name=name, site=site, labels=dict(labels))
    return desired_replicas.build_replicas([place], {("shop", 1): revision}, {}, device=status)[0]


@pytest.mark.parametrize(
    ("device", "text"),
    [
        (("n1", "s1", {"k": "label"}), ""),
        (("n2", "s1", {"k": "label"}), "site"),
        (("n2", "s2", {"k": "label"}), "label"),
        (("n2", "s2"), "default"),
    ],
)
def test_the_most_specific_value_applies(device, text):
    assert on_device(signed(parsed(ALL_LEVELS)), *device).workload.env == {"A": text}


def test_any_text_is_inserted_once_and_exported():
    revision = signed(
        parsed(r'site.s1."a.b" = "-18 °C\n\\1 @{site} @@{x}"', 'files."/a" = "@{a.b}"')
    )
    assert on_device(revision).workload.files == {"/a": "-18 °C\n\\1 @{site} @@{x}"}
    exported = export.export_manifest(revision)
    again = manifest.with_files(manifest.parse(exported.text), lambda e: exported.files[e].encode())
    assert signed(again) == revision


def test_only_used_values_are_signed_and_the_others_get_a_warning():
    written = parsed('site.s1.frezer = "1"', 'env.A = "@{freezer}"')
    assert schemas.required_schema(signed(written))[0] < 12
    assert "frezer" in written.notices[0]
    assert schemas.required_schema(signed(parsed('k = "1"')))[0] == 12


@pytest.mark.parametrize(
    ("values", "changed"),
    [
        ('k = "1"\nsite.s2.k = "2"', {"n2"}),
        ('k = "1"\nnode.n1.k = "2"', {"n1"}),
        ('k = "2"\nsite.s2.k = "1"', {"n1"}),
        ('k = "1"\nsite.s3.k = "2"', set()),
    ],
)
@pytest.mark.parametrize("old_use", ['env.A = "@{k}"', 'env.A = "1"'])
def test_plan_and_devices_replace_only_the_containers_whose_text_changes(values, changed, old_use):
    before = signed(parsed('k = "1"', old_use))
    after = signed(parsed(values))
    preview = plan.make_deploy_plan(
        before, after, placement.assign([after], NODES.values(), {}), PLACES
    )
    preview = plan.mark_kept_containers(preview, before, after, {}, NODES)
    assert {each.node for each in preview.changes if each.kind != "unchanged"} == changed
    for node in NODES.values():
        workloads = (on_device(each, node.name, node.site).workload for each in (before, after))
        old, new = (msgspec.json.encode(replacement.container_spec(each)) for each in workloads)
        assert (old != new) == (node.name in changed)


@pytest.mark.parametrize(("site", "conflicts"), [("s1", True), ("new", False)])
def test_blue_green_needs_a_second_port_only_if_a_container_changes(site, conflicts):
    use = 'env.A = "@{k}"\nports = [80]'
    before = signed(parsed('k = "1"', use))
    after = signed(parsed(f'k = "1"\nsite.{site}.k = "2"', use))
    device = RolloutDevice("n1", "s1", {}, is_running=True, workloads=frozenset({"web"}))
    assert bool(port_conflicts.find_blue_green_conflict(before, after, [device])) == conflicts


def test_a_value_of_another_site_evicts_no_replica_that_would_not_be_scheduled_again():
    use = 'env.A = "@{k}"\nsecrets.unsealed = "/run/secrets/a"'
    (before,) = signed(parsed('k = "1"', use)).workloads
    after = signed(parsed('k = "1"\nsite.s2.k = "2"', use))
    current = {slot: placement.Held(node=node, workload=before) for slot, node in PLACES.items()}
    assert placement.assign([after], NODES.values(), current).places["shop/web~s1"] == "n1"


def test_only_the_site_without_a_value_waits():
    revision = signed(parsed('site.s1.k = "1"'))
    placed = placement.assign([revision], NODES.values(), {})
    assert placed.places == {"shop/web~s1": "n1"}
    assert "values.site.s2" in placement.explain(placed.unplaced[0])
    assert on_device(revision, "n2", "s2").waits_for


def test_a_running_replica_loses_its_value_only_if_it_is_removed():
    def check(use):
        written = parsed('site.s1.k = "1"', use)
        request = build_request(written, signed(written).workloads, {})
        running_values.check_running_values(request, NODES.values(), PLACES)

    check('env.A = "@{k}"\nsites = ["s1"]')
    with pytest.raises(ConfigError, match="s2"):
        check('env.A = "@{k}"')


def test_plan_lists_values_unknown_names_and_differences():
    before = signed(parsed('k = "default"\nsite.s1.k = "site"'))
    after = signed(parsed(ALL_LEVELS))
    assert value_plan.describe_values(before, [("web", NODES["n1"])]) == ('k = "site"',)
    assert len(value_plan.describe_values(after, [("web", e) for e in NODES.values()])) == 2
    assert not [*value_plan.unknown_name_warnings(after, NODES.values())]
    assert len([*value_plan.unknown_name_warnings(after, [NODES["n2"]])]) == 2
    (part,) = revision_diff.diff_revisions(before, after)
    assert part.fields == (revision_diff.FieldDiff(path="values.node.n1.k", after='""'),)


def test_support_bundles_hide_values_also_in_messages():
    revision = signed(parsed('k = "private-1"\nsite.s1.k = "private-2"\nnode.n1.k = "private-3"'))
    data = msgspec.to_builtins({"shop": revision})
    rule = bundle_fields.FILES["deployments.json"]
    assert "private" not in str(scrub.filter_by_allowlist(data, rule))
    assert {"private-1", "private-2", "private-3"} <= {*scrub.collect_redacted_values(data, rule)}


@pytest.mark.parametrize(
    "values",
    [
        *(
            "k = [-18]",
            'K = "1"',
            '"fact.arch" = "1"',
            r'k = "\u0000"',
            'site = "1"',
            'site.k = "1"',
        ),
        *('sites.s1.k = "1"', 'node."n*".k = "1"', 'node.N1.k = "1"', 'site.s1.node = "1"'),
    ],
)
def test_errors_name_their_line(values):
    with pytest.raises(ManifestError) as caught:
        parsed(values)
    assert caught.value.line == 3


@pytest.mark.parametrize("key", ["env.A", 'files."/a"'])
def test_values_cannot_take_a_text_beyond_its_limit(key):
    with pytest.raises(ManifestError):
        parsed(f'node.n1.k = "{"x" * 4000}"', f'{key} = "{"@{k}" * 20}"')


def test_the_values_of_500_sites_fit_three_times_and_more_is_refused():
    values = "\n".join(f'[values.site.shop-{n}]\nk = "{n:095}"' for n in range(500))
    revision = signed(parsed(values, names="abc"))
    assert len(documents.encode(revision)) < envelope.PAYLOAD_MAX
    assert signed(manifest.parse(export.export_manifest(revision).text)) == revision
    with pytest.raises(ManifestError, match="values"):
        manifests.check_size(parsed(values, names="abcde"))


@pytest.mark.parametrize(
    ("written", "text"),
    [
        *((each, each) for each in ("5000", "-18.5", "1.10", "0x76", "true", "07:30:00")),
        ("5_000  # watts", "5000"),
    ],
)
def test_an_unquoted_value_or_variable_keeps_its_spelling(written, text):
    values = f"k = {written}\nsite.s1.k = {written}\n[values.node.n1]\nk = {written}"
    (draft,) = parsed(values, f'env.A = "@{{k}}"\nenv.B = {written}').workloads
    table = draft.template.value_tables["k"]
    assert {table.default, table.site["s1"], table.node["n1"], draft.template.env["B"]} == {text}


def test_a_number_serves_as_an_alert_limit_and_a_build_argument():
    text = """
    name = "shop"
    values = { limit = 5000, site = { a = { limit = 1.50 } } }
    [workload.web]
    build = { args = { PYTHON = 3.10 } }
    telemetry = true
    alerts.high = { metric = "watts", above = "@{limit}" }
    """
    (draft,) = manifest.parse(text).workloads
    assert draft.template.alerts["high"].above == 5000
    assert draft.template.site_values["limit"].site == {"a": "1.50"}
    assert draft.build.args == (("PYTHON", "3.10"),)
