import pytest

from edge.trust import shared_port
from tests.support.builders import hub_site

MAIN = hub_site(url="https://hub:8443", broker="mqtts://hub:8883")
MAIN_ON_443 = hub_site(url="https://hub:443", broker="mqtts://hub:8883")
SPARE = hub_site(url="https://spare:8443", broker="mqtts://hub:8883")
SHARED = hub_site(url="https://hub:443", broker="mqtts://hub:443")


@pytest.mark.parametrize(
    ("hubs", "has_proxy", "expected"),
    [
        ((), True, ()),
        ((MAIN, SPARE), True, (MAIN,)),
        ((MAIN, SPARE, SHARED), False, (MAIN, SHARED)),
        ((MAIN, SPARE, SHARED), True, (SHARED, MAIN)),
        ((MAIN_ON_443, SHARED), False, (SHARED, MAIN_ON_443)),
    ],
)
def test_the_order_of_routes(hubs, has_proxy, expected):
    assert shared_port.routes(hubs, has_proxy=has_proxy) == expected


def test_the_api_urls_end_with_the_spare_ones_and_have_no_duplicates():
    urls = shared_port.api_urls((MAIN_ON_443, SPARE, SHARED), has_proxy=False)
    assert urls == (SHARED.url, SPARE.url)
