"""Reports what a device behind an HTTP proxy may lack, because the proxy carries no UDP."""

from collections.abc import Callable

from node.desired.agent import Agent
from node.lazy_service import OptionalService
from node.runs.clock import MAX_NTP_WAIT_SECONDS

NTP_KIND = "proxy-ntp"
NTP_SUMMARY = (
    "NTP has not set the clock, and cannot pass the proxy. After a boot, scheduled jobs, operating "
    "hours and the takeover of an available copy wait for five minutes, and then trust the clock"
)
NTP_ADVICE = "give the device an NTP server that it can reach, on UDP port 123"
UDP_KIND = "proxy-udp"
UDP_SUMMARY = "traffic between sites needs UDP, which cannot pass the proxy"
UDP_ADVICE = (
    "if `edgectl net ping` fails, have outbound UDP to the hub's relay ports (8500 and up) "
    "allowed, and let the device resolve the hub's name"
)


class ProxyLimitsService(OptionalService):
    """Reports to `edgectl doctor` what may fail behind an HTTP proxy, which carries no UDP."""

    def __init__(
        self, agent: Agent, uptime: Callable[[], float], has_ntp_time: Callable[[], bool]
    ) -> None:
        self._agent = agent
        self._uptime = uptime
        self._has_ntp_time = has_ntp_time

    def wake(self) -> None:
        ledger = self._agent.ledger
        problems = self._agent.problems
        has_proxy = self._agent.device.proxy is not None
        if has_proxy and self._uptime() >= MAX_NTP_WAIT_SECONDS and not self._has_ntp_time():
            problems.report(NTP_KIND, NTP_SUMMARY, NTP_ADVICE, is_limitation=True)
        else:
            problems.resolve(NTP_KIND)
        if has_proxy and ledger.plan and any(each.by == ledger.me for each in ledger.plan.doors):
            problems.report(UDP_KIND, UDP_SUMMARY, UDP_ADVICE, is_limitation=True)
        else:
            problems.resolve(UDP_KIND)
