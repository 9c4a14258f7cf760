"""Reports what a device behind an HTTP proxy may lack: UDP, and exceptions that work."""

from collections.abc import Callable

from edge.web import proxy_exceptions
from node.desired.agent import Agent
from node.lazy_service import OptionalService
from node.runs.clock import MAX_NTP_WAIT_SECONDS

EXCEPTION_KIND = "proxy-exception"
EXCEPTION_ADVICE = "correct no_proxy in proxy.toml, or with `edgectl node network --no-proxy`"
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
    """Reports to `edgectl doctor` what may fail behind an HTTP proxy."""

    def __init__(
        self, agent: Agent, uptime: Callable[[], float], has_ntp_time: Callable[[], bool]
    ) -> None:
        self._agent = agent
        self._uptime = uptime
        self._has_ntp_time = has_ntp_time

    def wake(self) -> None:
        ledger = self._agent.ledger
        problems = self._agent.problems
        proxy = self._agent.device.proxy
        has_proxy = proxy is not None
        if proxy and (problem := proxy_exceptions.find_problem(proxy.no_proxy)):
            problems.report(EXCEPTION_KIND, problem, EXCEPTION_ADVICE, is_limitation=True)
        else:
            problems.resolve(EXCEPTION_KIND)
        if has_proxy and self._uptime() >= MAX_NTP_WAIT_SECONDS and not self._has_ntp_time():
            problems.report(NTP_KIND, NTP_SUMMARY, NTP_ADVICE, is_limitation=True)
        else:
            problems.resolve(NTP_KIND)
        if has_proxy and ledger.plan and any(each.by == ledger.me for each in ledger.plan.doors):
            problems.report(UDP_KIND, UDP_SUMMARY, UDP_ADVICE, is_limitation=True)
        else:
            problems.resolve(UDP_KIND)
