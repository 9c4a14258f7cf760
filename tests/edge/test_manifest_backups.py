"""The `backup` table, from the manifest to the scheduler and the helper container."""

import msgspec
import pytest

from edge import manifest, placement
from edge.errors import ManifestError
from edge.model import Serve
from edge.placement import Ask, Load, NodeView, backups
from edge.restarts import secret_rotation
from edge.rollout import replacement
from edge.secrets import secret_values
from edge.services import policy
from edge.status import recipient_choice
from edge.tools.ctl.apply import export, pins
from edge.tools.ctl.deploy.revisions import outdated_sites
from edge.tools.ctl.secrets import login_recipients
from tests.edge.manifest_snippets import ADDRESS, VOLUME, parse, resolve, workload_text
from tests.support import builders as a

PER_SITE = f'{VOLUME}\nevery = "site"'
PER_DEVICE = f'{VOLUME}\nevery = "*"'
WITH_LEADER = f"{PER_DEVICE}\nleader = true"
N1 = NodeView(name="n1", site="s1")


def full_example():
    return parse(
        'secret.password.per = "site"\nvalues.host = "h"\nvalues.site.s1.ca = "one"',
        keys=PER_SITE,
        repository="rest:https://@{host}:8000/@{site}/shop",
        backup='env.USER = "@{site}"\nsecrets.login = "$LOGIN"\nfiles."/ca.pem" = "@{ca}"\n'
        'keep = "all"\nat = "@hourly"\ncalls = ["office/web"]',
    )


def test_the_helper_gets_the_values_and_secrets_of_its_site():
    parsed = full_example()
    assert not parsed.notices
    assert [key for key, _ in parsed.literal_placeholders] == ["ca"]  # in the file's name
    (db,) = resolve(parsed).workloads
    helper = backups.helper_on_device(db, N1)
    assert backups.repository_on_device(db, N1) == "rest:https://h:8000/s1/shop"
    assert helper.env["USER"] == "s1"
    assert helper.files == {"/ca.pem": "one"}
    assert helper.secrets == {"login": "$LOGIN", "password~s1": helper.env["RESTIC_PASSWORD_FILE"]}
    assert backups.missing_placeholder(db, N1) == ""
    assert backups.missing_placeholder(db, NodeView(name="n2", site="s2")) == "ca"


def test_adding_a_backup_changes_nothing_in_the_workloads_container():
    (old,) = resolve(parse(keys=PER_SITE, repository="")).workloads
    (new,) = resolve(full_example()).workloads
    assert replacement.can_keep_container(old, new)
    assert msgspec.structs.replace(new, backup=None) == old
    assert new.images == old.images


def test_backup_secrets_are_delivered_but_not_rotated_into_the_workload():
    shop = resolve(parse(keys=f'{VOLUME}\nsecrets.own = "$OWN"'))
    candidates = recipient_choice.RecipientCandidates(nodes=(N1,), current={})
    assert recipient_choice.choose_recipients(shop, "password", candidates) == ("n1",)
    rotated = secret_rotation.services_with_secrets(shop).values()
    assert secret_values.needed_values("shop", rotated, "s1", "n1") == {"shop/own"}


def test_only_a_new_replica_waits_for_the_backup_secrets():
    (old,) = resolve(parse(repository="")).workloads
    (new,) = resolve(parse()).workloads
    assert "shop/password" in placement.reason(Ask(deployment="shop", workload=new), N1, Load())
    assert placement.reason(Ask(deployment="shop", workload=new, was=old), N1, Load()) is None


def test_the_helper_may_call_a_server_that_accepts_its_workload():
    server = a.workload(serves=(Serve(port=8000),), accepts=("shop/db",))
    known = {"shop": resolve(full_example()), "office": a.deployment("office", workloads=(server,))}
    assert "web" in {each.name for each in policy.reachable_services(known, "shop", "db")}


def test_an_exported_manifest_gives_the_same_revision():
    shop = resolve(full_example())
    exported = export.export_manifest(shop)
    parsed = manifest.with_files(
        manifest.parse(exported.text), lambda e: exported.files[e].encode()
    )
    assert resolve(parsed) == shop


def test_the_restic_image_is_pinned_and_gets_a_registry_login():
    parsed = parse(backup='image = "r.example/restic:1"')
    assert "r.example" in login_recipients.registry_login_prefixes([resolve(parsed)])
    lock = dict.fromkeys(manifest.images(parsed), a.IMAGE_ID)
    assert f"r.example/restic:1@{a.IMAGE_ID}" in manifest.images(
        pins.apply_pinned_digests(parsed, lock)
    )
    with pytest.raises(ManifestError) as raised:
        pins.apply_pinned_digests(parsed, {"a.b/c:1": a.IMAGE_ID})
    assert raised.value.path == "workload.db.backup.image"


@pytest.mark.parametrize(("backup", "expected"), [("", True), ("via_hub = false", False)])
def test_via_hub_is_inherited(backup, expected):
    (draft,) = parse(keys=f"{VOLUME}\nvia_hub = true", backup=backup).workloads
    assert draft.backup.via_hub is expected


@pytest.mark.parametrize(
    "changes",
    [
        {"keys": PER_DEVICE, "repository": f"{ADDRESS}/@{{node}}"},
        {"keys": f"{PER_DEVICE}\nreplicate.copies = 0", "repository": ""},
    ],
)
def test_a_unit_without_standbys_needs_upgraded_devices(changes):
    shop = resolve(parse(**changes))
    assert shop.workloads[0].replication.copies == 0
    for schema, is_refused in ((12, True), (13, False)):
        nodes = [NodeView(name="n1", site="s1", schema=schema)]
        assert bool(outdated_sites.outdated_site_problem(shop, nodes, ["n1"], {})) is is_refused


def test_a_backup_does_not_hide_the_standbys_of_its_group():
    other = workload_text("web", "replicate.copies = 2", repository="")
    shop = resolve(parse(f"together = true\n{other}"))
    assert [each.replication.copies for each in shop.workloads] == [2, 2]


@pytest.mark.parametrize(
    ("changes", "key"),
    [
        ({"keys": ""}, "backup"),
        ({"keys": f"{VOLUME}\nbackup = true", "repository": ""}, "backup"),
        ({"keys": f"{VOLUME}\nbackup = {{}}", "repository": ""}, "backup"),
        ({"keys": f"{VOLUME}\nrun = {{}}"}, "backup"),
        ({"keys": f"{VOLUME}\nreplicas = 2"}, "replicas"),
        ({"keys": f'{VOLUME}\norder = "start-first"'}, "order"),
        ({"keys": f'{VOLUME}\nrequire = ["fact.arch=arm64"]'}, "require"),
        ({"keys": 'volumes = ["/srv:/data"]'}, "volumes[0]"),
        ({"keys": PER_SITE}, "backup.repository"),
        ({"keys": PER_SITE, "repository": "s3:b/@@{site}"}, "backup.repository"),
        ({"keys": PER_SITE, "repository": "s3:b/@{site}/@{node}"}, "backup.repository"),
        ({"keys": PER_DEVICE, "repository": "s3:b/@{site}"}, "backup.repository"),
        ({"keys": WITH_LEADER}, "backup.repository"),
        ({"keys": WITH_LEADER, "repository": "s3:b/@{site}/@{node}"}, "backup.repository"),
        ({"repository": "s3:b/@{site}"}, "backup.repository"),
        ({"repository": "s3:b/@{node}"}, "backup.repository"),
        ({"repository": "/srv/backup"}, "backup.repository"),
        ({"repository": "rest:b.example/shop"}, "backup.repository"),
        ({"repository": "rest:https://me:hunter2@b.example/"}, "backup.repository"),
        ({"top": workload_text("a", 'volumes = ["a:/a"]')}, "backup.repository"),
        ({"top": "together = true\n" + workload_text("a", repository="s3:b/a")}, "backup"),
        ({"backup": "keep = 30"}, "backup.keep"),
        ({"backup": 'at = "0 0 31 2 *"'}, "backup.at"),
        ({"backup": 'zone = "Mars"'}, "backup.zone"),
        ({"backup": 'password = "hunter2"'}, "backup.password"),
        ({"backup": 'env.RESTIC_PASSWORD = "hunter2"'}, "backup.env.RESTIC_PASSWORD"),
        ({"backup": 'secrets.password = "$LOGIN"'}, "backup.secrets.password"),
        ({"backup": 'secrets.a = "$A"\nenv.A = "b"'}, "backup.secrets.a"),
        ({"backup": 'secrets.a = "/run/secrets/restic-password"'}, "backup.secrets.a"),
    ],
)
def test_an_unsafe_table_is_refused_at_its_place(changes, key):
    with pytest.raises(ManifestError) as raised:
        parse(**changes)
    assert raised.value.path == f"workload.db.{key}"
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize(
    ("path", "has_warning"),
    [
        ("@{site}/shop/@{node}", True),
        ("@{node}/data", True),
        ("config/@{node}", True),
        ("@{site}/shop-@{node}/", False),
    ],
)
def test_a_path_that_rest_server_refuses_gets_a_warning(path, has_warning):
    parsed = parse(keys=PER_DEVICE, repository=f"rest:https://b.example/{path}")
    assert bool(parsed.notices) == has_warning


def test_the_leaders_of_a_site_share_the_password_of_their_repository():
    changes = {"keys": WITH_LEADER, "repository": "s3:b/@{site}"}
    parse('secret.password.per = "site"', **changes)
    with pytest.raises(ManifestError) as raised:
        parse('secret.password.per = "node"', **changes)
    assert raised.value.path == "secret.password"


def test_rclone_needs_an_image_that_has_it():
    with pytest.raises(ManifestError, match="`image`"):
        parse(repository="rclone:remote:shop")
    assert parse(repository="rclone:remote:shop", backup='image = "a.b/restic-rclone:1"')


def test_a_scheduled_job_needs_no_service_unless_it_shares_its_volume():
    keys = f'{VOLUME}\nrun = {{ at = "@daily" }}'
    assert parse(keys=keys)
    with pytest.raises(ManifestError, match="in a service"):
        parse(workload_text("other", keys, repository=""), keys=keys)
