"""Thousands of deployments come and go, as previews do."""

import pytest

from edge import envelope, topics
from edge.documents import Control, Tombstone
from edge.mqtt import compression
from edge.tools.sim import fleet
from edge.tools.sim.scenario import generators
from edge.tools.sim.scenario.scenario import Scenario
from edge.tools.sim.simulation import Simulation

WEB = (generators.fake_workload("web", "available", 1),)
BATCH = 20


class Previews:
    """A site of two devices, and an operator who deploys and deletes."""

    def __init__(self):
        scenario = Scenario(seed=1, sites={"a": 2}, deployments={"shop": WEB}, duration=10.0)
        self.simulation = Simulation(scenario).run()
        self.hub = self.simulation.hub
        self.revisions = []

    def run(self, seconds):
        self.simulation.run(self.simulation.kernel.now + seconds)

    def run_until_running(self, previews):
        deadline = self.simulation.kernel.now + 30
        while self.running() != {"shop", *previews}:
            assert self.simulation.kernel.now < deadline
            self.run(1)

    def deploy(self, names, version=1):
        signed = [fleet.signed_deployment(name, WEB, version) for name in names]
        self.simulation.monitor.signed.update({(e.name, version): e for e, _ in signed})
        assert not self.hub.submit(*(data for _, data in signed))
        self.run_until_running(names)
        return [data for _, data in signed]

    def come_and_go(self, total):
        while (start := len(self.revisions)) < total:
            names = [f"preview-{number}" for number in range(start, start + BATCH)]
            self.revisions += self.deploy(names)
            common = {"fleet": fleet.FLEET_NAME, "issued_at": self.hub.now}
            pause = Control(name=names[0], version=1, target=1, action="pause", **common)
            for agent in self.agents():
                agent.receive(envelope.bundle([fleet.sign_as_operator(pause)]))
            deletions = (Tombstone(name=name, version=2, **common) for name in names)
            assert not self.hub.submit(*map(fleet.sign_as_operator, (pause, *deletions)))
            self.run_until_running(())
        self.run(10)

    def agents(self):
        return [node.daemon.agent for node in self.simulation.nodes.values()]

    def running(self):
        reports = (each.report for each in self.hub.state.reports.values())
        return {replica.deployment for report in reports for replica in report.replicas}

    def retained(self, topic):
        message = self.simulation.broker.retained[topic(fleet.FLEET_NAME, "n1")]
        return compression.decompress(message)


@pytest.mark.timeout(3600)
@pytest.mark.parametrize(
    ("few", "many"), [(20, 40), pytest.param(500, 5000, marks=pytest.mark.long)]
)
def test_reports_stay_small_and_no_deleted_revision_returns(few, many, record_property):
    previews = Previews()
    previews.come_and_go(few)
    before = len(previews.retained(topics.report))
    previews.come_and_go(many)
    after = len(previews.retained(topics.report))
    record_property("report bytes", (before, after))
    assert abs(after - before) <= 1024

    for node in previews.simulation.nodes.values():
        node.cut_power()
        node.boot()
    previews.hub.restart()
    previews.run(30)
    for topic in (topics.desired, topics.plan):
        assert b"tombstone" not in previews.retained(topic)
    reports = dict(previews.hub.state.reports)
    previews.run(10)
    assert previews.hub.state.reports == reports

    for agent in previews.agents():
        assert not any(agent.receive(envelope.bundle([data])) for data in previews.revisions)
        assert set(agent.ledger.deployments) == {"shop"}
    previews.deploy(["preview-0"], version=3)
    assert previews.running() == {"shop", "preview-0"}


@pytest.mark.long
@pytest.mark.timeout(600)
def test_gossip_settles_after_more_replicas_than_a_feed_holds():
    previews = Previews()
    previews.come_and_go(600)
    first, second = previews.simulation.nodes.values()
    first.cut_power()
    first.boot()
    previews.run(120)
    assert first.daemon.mesh.membership.gossip.digest == second.daemon.mesh.membership.gossip.digest
