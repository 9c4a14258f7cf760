import pytest
import yaml

from node.device import cdi_specs
from node.device.cdi_watcher import PROBLEM_LENGTH_MAX
from tests.support import cdi


@pytest.mark.parametrize("style", [{}, {"indent": 4}, {"default_style": '"'}, {"width": 10}])
def test_yaml_reader_finds_only_the_names_of_devices(style):
    names = ("0", "1:0", "GPU-2f68", "all")
    spec = cdi.spec(*names, netDevices=[{"name": "eth0"}])
    spec["devices"][0] |= {"z": {"name": "nested", "kind": "a\nname: b", "list": [{"name": "c"}]}}
    parsed = cdi_specs.parse_spec(yaml.safe_dump(spec, **style))
    assert parsed.names == [f"{cdi.KIND}={each}" for each in names]


@pytest.mark.parametrize("devices", ["[{name: all}]", "\n- {name: all}", "\n- name: *alias"])
def test_unsupported_yaml_is_reported(devices):
    text = f"cdiVersion: 0.5.0\nkind: {cdi.KIND}\ndevices: {devices}"
    names, problems = cdi_specs.resolve_names({"/a.yaml": text}, "4.3.1")
    assert (names, len(problems)) == ([], 1)


@pytest.mark.parametrize(
    ("version", "old", "new"),
    [("0.3.0", "3.4.4", "4.1.0"), ("0.7.0", "4.9.3", "5.1.0"), ("1.2.0", "5.10.0-dev", "6.0.0")],
)
def test_too_new_spec_names_the_podman_that_reads_it(version, old, new):
    texts = {"/a.yaml": cdi.spec_yaml("all", version=version)}
    names, (problem,) = cdi_specs.resolve_names(texts, old)
    assert not names
    assert all(each in problem for each in ("/a.yaml", version, old, new))
    assert cdi_specs.resolve_names(texts, new) == ([cdi.ALL], [])


def test_lowered_version_is_reported_after_an_upgrade_of_podman():
    texts = {"/a.yaml": cdi.spec_yaml("all", additionalGids=[44])}
    names, problems = cdi_specs.resolve_names(texts, "5.8.2")
    assert (names, len(problems)) == ([], 1)


def test_lowered_version_names_the_field_that_is_too_new():
    texts = {"/a.yaml": cdi.spec_yaml("all", additionalGids=[44])}
    _, (problem,) = cdi_specs.resolve_names(texts, "4.3.1")
    assert "additionalGids" in problem


def test_remedy_for_nvidia_configures_the_service_that_writes_the_spec():
    text = '{"cdiVersion": "0.7.0", "kind": "nvidia.com/gpu", "devices": [{"name": "all"}]}'
    _, (problem,) = cdi_specs.resolve_names({"/var/run/cdi/nvidia.yaml": text}, "4.3.1")
    assert "/etc/nvidia-container-toolkit/nvidia-cdi-refresh.env" in problem
    assert len(problem) <= PROBLEM_LENGTH_MAX
