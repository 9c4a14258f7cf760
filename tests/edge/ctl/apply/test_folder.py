"""What counts in a folder that people keep in git."""

import pytest

from edge.ctl.apply import folder
from edge.errors import ManifestError

SERVICES = "services: {web: {image: a.b/c}}"


def test_compose_files_count_and_other_yaml_does_not(tmp_path):
    """A pipeline's own file lies there as well, and Compose's additions to another."""
    texts = {
        "web.yaml": SERVICES,
        "web.override.yaml": SERVICES,
        ".pipeline.yml": SERVICES,
        "site.yml": "- hosts: all",
        "till.toml": 'name = "till"\n[workload.till]\nimage = "a.b/c"',
        "notes.txt": "services:",
    }
    for name, text in texts.items():
        (tmp_path / name).write_text(text)
    found = folder.read_folder(tmp_path)
    assert [each.name for each in found.manifests] == ["till", "web"]


def test_a_folder_without_a_manifest_is_told(tmp_path):
    """A typing error in its name would end nothing and start nothing."""
    with pytest.raises(ManifestError, match="there is no manifest in it"):
        folder.read_folder(tmp_path)


TILL = 'name = "till"\n[workload.till]\nimage = "a.b/c"\n'


def names(path, texts):
    """The deployments of a folder with these files, and a manifest beside them."""
    for name, text in {"till.toml": TILL, **texts}.items():
        (path / name).parent.mkdir(exist_ok=True)
        (path / name).write_text(text)
    return [each.name for each in folder.read_folder(path).manifests]


@pytest.mark.parametrize("text", ["include: [sub/a.yaml]", f" {SERVICES}"])
def test_what_deploy_takes_counts(tmp_path, text):
    """`--prune` would end it otherwise."""
    found = names(tmp_path, {"shop.yaml": text, "sub/a.yaml": SERVICES})
    assert found == ["shop", "till"]


@pytest.mark.parametrize("text", ["", SERVICES.replace("services", "servces")])
def test_a_damaged_compose_file_is_wrong_and_not_gone(tmp_path, text):
    """One wrong file changes nothing."""
    with pytest.raises(ManifestError, match=r"shop\.yaml"):
        names(tmp_path, {"shop.yaml": text})


@pytest.mark.parametrize("text", ["", "services: [mail]"])
def test_a_file_of_a_workload_may_look_like_a_damaged_one(tmp_path, text):
    """Programs have empty settings, and services of their own."""
    till = TILL + 'files = { "/x/a.yaml" = "./a.yaml" }'
    assert names(tmp_path, {"till.toml": till, "a.yaml": text}) == ["till"]


def test_what_is_included_never_runs_twice(tmp_path):
    """As a part of one deployment, and as one of its own."""
    texts = {"all.yaml": "include: [db.yaml]\n", "db.yaml": SERVICES}
    assert names(tmp_path, texts) == ["db", "till"]
    texts["all.yaml"] += SERVICES.replace("web", "more")
    with pytest.raises(ManifestError, match=r"all\.yaml: cannot include db\.yaml"):
        names(tmp_path, texts)
