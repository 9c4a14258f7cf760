"""Checks that a secret's value reaches only the containers that it is meant for."""

from collections.abc import Iterator

from edge import sealing
from edge.mqtt import compression
from edge.names import deployment_of, workload_of
from tests.sim.combined.facts import Facts
from tests.sim.combined.failures import Rule


def find_leaks(facts: Facts) -> Iterator[str]:
    for text in (*_wrong_recipients(facts), *_plain_values(facts)):
        yield f"{Rule.LEAK}: {text}"


def _wrong_recipients(facts: Facts) -> Iterator[str]:
    for run in facts.simulation.container_runs:
        workload = facts.revision(run).workloads_by_name[workload_of(run.slot)]
        for name in facts.secret_names(deployment_of(run.slot), workload, run.node):
            if not facts.has_secret_value(run, name, since=0):
                yield f"{run.slot} on {run.node} has another value than that of {name}"
    for name, copies in facts.secrets.items():
        target = name.replace("@", "~").partition("~")[2]
        for device in filter(None, copies):
            if target not in {"", device, facts.devices[device].site}:
                yield f"{name} was sealed for {device}"


def _plain_values(facts: Facts) -> Iterator[str]:
    for place, content in _stored_content(facts):
        for name, values in facts.secret_values.items():
            if any(e in content or sealing.to_text(e).encode() in content for e in values):
                yield f"{name} is readable in {place}"


def _stored_content(facts: Facts) -> Iterator[tuple[str, bytes]]:
    simulation = facts.simulation
    for topic, message in simulation.broker.retained.items():
        yield topic, compression.decompress(message)
    yield "the timeline", "\n".join(each.text for each in simulation.trace.lines).encode()
    for name, node in simulation.nodes.items():
        yield f"the events of {name}", "\n".join(e.text for e in node.journal.events).encode()
        for file, content in node.disk.content.files.items():
            yield f"{file} on {name}", content
