"""Reports the faults of the device's HTTP proxy, and adapts the MQTT keepalive to it.

If the proxy closes idle connections, the keepalive is shortened so that they are never idle for
that long.
"""

from msgspec import Struct

from edge.mqtt.events import Disconnected
from node.device.problems import DeviceProblems

IDLE_KIND = "proxy-idle"
KEEPALIVE_MIN = 2  # seconds
IDLE_TOLERANCE = 0.2
"""How much two idle times may differ, as a fraction, and still count as the same timeout."""
IDLE_TOLERANCE_MIN = 2.0
"""The same in seconds, for short timeouts. A proxy checks its timeouts about once a second."""
SHORT_IDLE = 25.0
"""Seconds below which an idle timeout is rare, and its keepalives are expensive."""
CLOSES_NEEDED = 2
SHORT_CLOSES_NEEDED = 4


class ProxyMonitor(Struct, kw_only=True):
    """Watches the MQTT connections through the HTTP proxy for faults and idle timeouts."""

    problems: DeviceProblems
    keepalive: int = 0
    """The shortened MQTT keepalive in seconds; 0 while the proxy has closed no idle connection."""
    _fault_kind: str = ""
    _last_idle: float = 0.0
    _closes: int = 0
    """How many connections in a row have ended after about that idle time."""

    def report_fault(self, kind: str, summary: str, advice: str) -> None:
        """Report why the proxy cannot be used, instead of the previous reason."""
        if kind != self._fault_kind:
            self.resolve_fault()
        self._fault_kind = kind
        self.problems.report(kind, summary, advice)

    def resolve_fault(self) -> None:
        """Remove the reported fault, if there is one."""
        self.problems.resolve(self._fault_kind)

    def reset_keepalive(self) -> None:
        """Forget the learned idle timeout, after the device has changed to another proxy."""
        self.keepalive = 0
        self._last_idle = 0.0
        self.problems.resolve(IDLE_KIND)

    def record_disconnect(self, event: Disconnected, address: str) -> bool:
        """Record why a connection ended; return whether the MQTT keepalive has been shortened.

        The keepalive is shortened if the proxy seems to have an idle timeout. One closed connection
        does not prove that, because the proxy or the broker may have restarted. Several connections
        in a row must have been closed after about the same idle time.
        """
        idle = event.idle_for
        previous = self._last_idle
        self._last_idle = idle
        if error := event.proxy_error:
            self.report_fault(error.kind, error.summary, error.advice)
            return False
        self.resolve_fault()  # the tunnel was open
        tolerance = max(IDLE_TOLERANCE_MIN, IDLE_TOLERANCE * idle)
        is_repeated = idle and previous and abs(idle - previous) <= tolerance
        self._closes = self._closes + 1 if is_repeated else 1
        if self._closes < (SHORT_CLOSES_NEEDED if idle < SHORT_IDLE else CLOSES_NEEDED):
            return False
        self._last_idle = 0.0
        self.keepalive = max(KEEPALIVE_MIN, round(min(idle, previous) / 2))
        summary = (
            f"the proxy {address} closes connections that are idle for {idle:.0f} s, "
            f"so the device now sends a keepalive every {self.keepalive} s"
        )
        advice = "to save traffic, ask its administrator for a longer idle timeout"
        self.problems.report(IDLE_KIND, summary, advice, is_limitation=True)
        return True
