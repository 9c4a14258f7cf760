"""`backup.exclude` in manifests and Compose files."""

import pytest

from edge.documents import schemas
from edge.errors import ManifestError
from edge.placement import NodeView, data_moves
from edge.tools.ctl.deploy.revisions import outdated_sites
from tests.edge.manifest_snippets import parse, resolve, workload_text
from tests.support import compose_files

VOLUMES = 'volumes = ["config:/config", "clips:/media"]'
WITH_HOST_FOLDER = 'volumes = ["config:/config", "/mnt/usb/clips:/media"]'
COMPOSE = """services:
  recorder:
    image: a.b/c
    volumes: ["app_config:/config", "Old_Clips:/old", "./clips:/media", "/mnt/usb:/usb"]
    x-edge:
      backup:
        repository: rest:https://b.example/shop
        password_secret: password
        exclude: [Old_Clips, ./clips, app_config/cache, /mnt/usb]
volumes: {app_config: , Old_Clips: }
"""


def test_an_excluded_volume_is_not_among_the_backed_up_ones():
    deployment = resolve(parse(keys=VOLUMES, backup='exclude = ["clips/", "config/*.log"]'))
    (db,) = deployment.workloads
    assert db.backup.exclude == ("clips", "config/*.log")
    assert data_moves.backed_up_volumes(deployment, db) == {"config"}


def test_only_a_revision_with_exclusions_is_withheld_from_0_5_0():
    assert schemas.required_schema(resolve(parse(keys=VOLUMES)))[0] == 13
    excluding = resolve(parse(keys=VOLUMES, backup='exclude = ["clips"]'))
    nodes = [NodeView(name="n1", site="s1", schema=13)]
    assert "backup.exclude" in outdated_sites.outdated_site_problem(excluding, nodes, ["n1"], {})


@pytest.mark.parametrize("replicate", ["", "replicate = { copies = 0 }"])
def test_a_writable_host_folder_is_accepted_only_if_it_is_excluded(replicate):
    keys = f"{WITH_HOST_FOLDER}\n{replicate}"
    with pytest.raises(ManifestError, match=r"backup\.exclude"):
        parse(keys=keys)
    assert parse(keys=keys, backup='exclude = ["/mnt/usb/clips"]')


def test_a_standby_would_lack_an_excluded_host_folder():
    with pytest.raises(ManifestError, match="cannot replicate the host folder"):
        parse(keys=f"{WITH_HOST_FOLDER}\nreplicate = true", backup='exclude = ["/mnt/usb/clips"]')


def test_a_group_may_exclude_the_mounts_of_any_member():
    other = workload_text("web", 'volumes = ["cache:/cache", "/srv:/srv"]', repository="")
    assert parse(f"together = true\n{other}", backup='exclude = ["cache", "/srv"]')


@pytest.mark.parametrize(
    ("keys", "entries", "remedy"),
    [
        (VOLUMES, '"clip"', "clips, config"),
        (VOLUMES, '"/media"', '"clips"'),
        (VOLUMES, '"/config/cache"', '"config/cache"'),
        (VOLUMES, '"*.log"', "clips, config"),
        (VOLUMES, '"config/**/cache"', "each level"),
        (VOLUMES, '"config/../clips"', "data/cache"),
        (VOLUMES, '""', "exclude"),
        (VOLUMES, '"clips", "config"', "keep one"),
        (WITH_HOST_FOLDER, '"/mnt/usb/clips/old"', '"/mnt/usb/clips"'),
        ('volumes = ["/srv:/srv"]', '"/srv"', "named volume"),
    ],
)
def test_an_entry_that_would_exclude_nothing_or_everything_is_refused(keys, entries, remedy):
    with pytest.raises(ManifestError) as error:
        parse(keys=keys, backup=f"exclude = [{entries}]")
    assert remedy in str(error.value)


def test_a_compose_file_names_volumes_and_folders_as_it_mounts_them():
    (recorder,) = compose_files.parse(compose_files.converted(COMPOSE)).workloads
    sources = [each.source for each in recorder.template.volumes]
    assert recorder.template.backup.exclude == (*sources[1:3], f"{sources[0]}/cache", "/mnt/usb")


def test_too_many_exclusions_are_explained():
    paths = ", ".join(f"app_config/{number}" for number in range(65))
    text = COMPOSE.replace("Old_Clips, ./clips, app_config/cache, /mnt/usb]", f"{paths}]")
    with pytest.raises(ManifestError, match="at most 64"):
        compose_files.parse(compose_files.converted(text))
