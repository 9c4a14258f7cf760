"""Publishes messages to the broker on a lab's device, once its collector has subscribed."""

from tests.support.labs import Lab, wait


def connections(lab: Lab, node: str) -> list[str]:
    log = lab.run(node, "podman logs $(podman ps -q -f name=cold_mqtt) 2>&1 || true")
    return [line for line in log.splitlines() if "connected from" in line and "collect" in line]


def publish(lab: Lab, node: str, topic: str, payload: str, options: str = "-q 1") -> None:
    lab.run("hub", f"mosquitto_pub -h {lab.address(node)} -t '{topic}' -m '{payload}' {options}")


def wait_for_broker(lab: Lab, node: str) -> None:
    wait(lambda: connections(lab, node), "a subscription", within=90, every=1)
