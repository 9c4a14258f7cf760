"""Builds and `via_hub` in a fleet with machines that run Tutti 0.2.0."""

from types import SimpleNamespace

import pytest

from edge import manifest
from edge.api.nodes import FactsRow, NodeRow
from edge.ctl.build.resolution import ImageBuilder
from edge.ctl.output import terminal
from edge.errors import ManifestError
from tests.support import builders as a


def builder(source, hub_schema, device_schema=11):
    parsed = manifest.parse(f'name = "shop"\n[workload.web]\n{source}')
    snapshot = SimpleNamespace(hub_info=lambda: SimpleNamespace(schema=hub_schema))
    facts = FactsRow(architecture="amd64", memory=1, cpus=1)
    node = NodeRow(
        name="n1", id="a", site="lab", labels={}, state="ready", facts=facts, schema=device_schema
    )
    return ImageBuilder(SimpleNamespace(snapshot=snapshot, ui=terminal), parsed, [node], {})


def test_an_old_hub_is_refused_before_the_build_starts():
    with pytest.raises(ManifestError, match="upgrade the hub") as caught:
        builder('build = "."', 10).resolve("localhost/shop/web")
    assert (caught.value.path, caught.value.line) == ("workload.web.build", 3)


@pytest.mark.parametrize(
    ("hub", "device", "on_hub"), [(11, 11, True), (10, 11, False), (11, 10, False)]
)
def test_via_hub_falls_back_to_the_registry_for_an_old_machine(hub, device, on_hub, capsys):
    source = 'image = "a.example/web"\nvia_hub = true'
    (workload,) = builder(source, hub, device).apply_via_hub((a.workload(),))
    assert workload.image.on_hub == on_hub
    assert ("warning" in capsys.readouterr().err) != on_hub


@pytest.mark.parametrize(("name", "on_hub"), [("localhost/web", False), ("localhost:80/web", True)])
def test_via_hub_warns_if_it_cannot_copy_from_localhost(name, on_hub, capsys):
    workloads = (a.workload(image=a.image(reference=name)),)
    (workload,) = builder(f'image = "{name}"\nvia_hub = true', 11).apply_via_hub(workloads)
    assert workload.image.on_hub == on_hub
    assert ("warning" in capsys.readouterr().err) != on_hub
