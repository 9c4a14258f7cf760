"""`edgectl import` reads the output of real kubectl and Helm, and of a real API server."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest
import tomli

from tests.support import kubernetes, labs, programs
from tests.support.kubernetes import Cluster

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]

WORKLOADS = {
    "shop": {"db", "report", "web"},
    "broker": {"mosquitto", "mosquitto-configure"},
    "pages": {"nginx"},
}
PASSWORD = "old-cluster-password"


@pytest.fixture(scope="module")
def sources(tmp_path_factory) -> dict[str, str]:
    """Plain YAML, a rendered Helm chart and a rendered Kustomize overlay, by namespace."""
    home = tmp_path_factory.mktemp("home")
    return {
        "shop": kubernetes.read_shop(),
        "broker": kubernetes.render_broker(home),
        "pages": kubernetes.render_pages(home),
    }


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, sources) -> Iterator[Cluster]:
    """A cluster with all three applications, bound claims, and one run of the CronJob."""
    with kubernetes.cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        for namespace, text in sources.items():
            # `helm install` does not create a chart's test pods.
            installed = (each for each in text.split("\n---\n") if "helm.sh/hook" not in each)
            cluster.apply(namespace, "\n---\n".join(installed))
        cluster.provision_claims("shop")
        cluster.provision_claims("broker")
        cluster.kubectl("create", "job", "-n", "shop", "report-1", "--from=cronjob/report")
        yield cluster


def export(cluster: Cluster, namespace: str) -> str:
    """Run the guide's command for a live export."""
    guide = kubernetes.GUIDE.read_text().replace("\\\n", "")
    command = re.search(r"kubectl (get -n shop .*? -o yaml)", guide)
    assert command, "the guide has no command for a live export"
    return cluster.kubectl(*shlex.split(command[1].replace("-n shop", f"-n {namespace}")))


def import_from_pipe(folder: Path, name: str, text: str) -> str:
    """Import into ``folder``, which must need no decision; return the messages."""
    folder.mkdir()
    source = ("import", "-", "--name", name, "--namespace", name, "--site", "shop-*")
    done = programs.run(
        programs.EDGECTL,
        (*source, "--into", "fleet", "--secrets-into", "secrets"),
        environment={**labs.python_environment(), "EDGE_HOME": str(folder.parent / "home")},
        folder=folder,
        given=text.encode(),
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def read_files(folder: Path) -> dict[str, object]:
    """Return the files below a folder, with manifests parsed: comments may differ."""
    return {
        str(path.relative_to(folder)): (
            tomli.loads(path.read_text()) if path.suffix == ".toml" else path.read_text()
        )
        for path in folder.rglob("*")
        if path.is_file()
    }


@pytest.mark.parametrize("name", WORKLOADS)
def test_a_live_export_gives_the_same_files_as_its_source(cluster, sources, name, tmp_path):
    import_from_pipe(tmp_path / "source", name, sources[name])
    import_from_pipe(tmp_path / "live", name, export(cluster, name))
    from_source = read_files(tmp_path / "source")
    assert set(from_source[f"fleet/{name}.toml"]["workload"]) == WORKLOADS[name]
    assert read_files(tmp_path / "live") == from_source


def test_a_live_export_keeps_an_assigned_node_port(cluster, sources, tmp_path):
    cluster.apply("assigned", re.sub(r".*namespace: pages\n|nodePort: 30080", "", sources["pages"]))
    (service,) = cluster.wait_for("assigned", "services")
    import_from_pipe(tmp_path / "live", "assigned", export(cluster, "assigned"))
    manifest = read_files(tmp_path / "live")["fleet/assigned.toml"]
    node_port = service["spec"]["ports"][0]["nodePort"]
    assert manifest["workload"]["nginx"]["ports"] == [f"{node_port}:8080"]


def test_a_password_of_a_live_export_goes_only_to_the_secrets_folder(cluster, tmp_path):
    """`kubectl apply` also leaves it in an annotation, as plain text."""
    exported = export(cluster, "shop")
    assert PASSWORD in exported
    messages = import_from_pipe(tmp_path / "live", "shop", exported)
    secrets = read_files(tmp_path / "live/secrets")
    assert secrets == {"shop/.gitignore": "*\n", "shop/db-password": PASSWORD}
    written = [path.read_text() for path in tmp_path.glob("live/fleet/**/*") if path.is_file()]
    assert PASSWORD not in "".join((messages, *written))
