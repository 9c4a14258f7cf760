from pathlib import Path

from hub.api.hub_routes import ApiInfo
from hub.api.routes import Api
from hub.dashboard.service import DashboardService
from hub.settings import Settings
from tests.support import offline_hub
from tests.support.builders import Device
from tests.support.operators import Operator

INFO = ApiInfo(url="https://hub:8443", broker="mqtts://hub", version="9")


async def test_serves_pages_static_files_and_live_updates(tmp_path: Path) -> None:
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        await offline_hub.adopt_and_enrol(writer, Device("n1"))
        operator = Operator(writer, Api(writer, INFO))
        service = DashboardService(writer, operator.api, INFO)
        await operator.log_in()
        page = (await operator.get("/")).body.decode()
        assert "n1" in page
        assert 'data-live="/live/"' in page
        files = {part.partition('"')[0] for part in page.split('"/static/')[1:]}
        assert {"tutti.css", "tutti.js"} <= files
        for name in files:
            assert (await operator.get(f"/static/{name}")).status == 200
        operator.api.poll.close()
        assert b"event: part" in (await operator.get("/live/")).body
        await service.serve_shared_dashboard(
            Settings(), print
        )  # returns at once: no URL is configured
