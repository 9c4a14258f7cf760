import sys

from node.lazy_service import LazyService
from node.services import ServiceRegistry


async def test_a_symptom_does_not_end_a_daemon_that_cannot_read_its_modules(monkeypatch):
    monkeypatch.setitem(sys.modules, "node.diagnosis.service", None)
    registry = object.__new__(ServiceRegistry)
    service = LazyService(registry._create_lan_diagnosis, is_needed=lambda: True)
    await service.run()
    assert service.loaded
