"""A scripted site at which `edgectl deploy` finds every image, and waits for no device."""

from contextlib import closing

import pytest

from edge.api.deployments import Status
from edge.tools.ctl.registry.indexes import OciStartupConfig
from edge.tools.ctl.registry.resolver import ImageResolver
from edge.tools.ctl.waiting import watch
from tests.support import builders, scripted_site


class AnyImage:
    """An image lookup whose images declare nothing."""

    def resolve_reference(self, reference, _):
        return builders.image(reference=reference.name)

    def startup_config(self, *_):
        return OciStartupConfig()

    def layer_sizes_by_digest(self, *_):
        return {}

    def nothing(self, *_):
        return ()

    startup_config_by_id = startup_config
    prefetch_manifest = declared_volume_paths = exposed_ports = close = nothing


@pytest.fixture
def site(tmp_path, monkeypatch, capsysbinary):
    monkeypatch.setattr(ImageResolver, "open_lookup", lambda *_: closing(AnyImage()))
    monkeypatch.setattr(watch, "wait_for_revision", lambda *_, **__: Status(name="shop", version=0))
    scripted_site.skip_order_waits(monkeypatch)
    yield from scripted_site.open_site(tmp_path, monkeypatch, capsysbinary)
