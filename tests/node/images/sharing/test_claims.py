"""Which device of a site downloads, on a simulated network with delay, loss and splits."""

import heapq
from dataclasses import dataclass, field
from itertools import count
from random import Random

import pytest

from node.images.sharing import claims, messages
from node.images.sharing.claims import ClaimTable, Proceed, SendMessage, Want
from node.images.sharing.messages import Answer, CopyOffer, Question

IMAGE, OTHER_IMAGE, LAYER = (f"sha256:{each * 64}" for each in "abc")
OFFER = CopyOffer(bytes(16), bytes(32))
COPY_SECONDS = 0.5


@dataclass
class Site:
    """Devices that claim digests, and then download them or copy them from a neighbour."""

    names: str
    seed: int = 0
    loss: float = 0.0
    download_seconds: float = 10.0
    now: float = 0.0
    old: str = ""
    """Devices that ignore all messages."""
    stalled: str = ""
    failing: str = ""
    forbidden: str = ""
    dead: set[str] = field(default_factory=set)
    cut_off: set[str] = field(default_factory=set)
    """One side of a split. The mesh has not noticed it."""
    stored: set[tuple[str, str]] = field(default_factory=set)
    downloads: list[str] = field(default_factory=list)
    started_at: dict[str, float] = field(default_factory=dict)
    sent: int = 0

    def __post_init__(self):
        self.rng, self._queue, self._order = Random(self.seed), [], count()
        self._digests, self._timers = {}, {}
        self.tables = {name: self._table(name) for name in self.names}

    def _table(self, me):
        def find_offer(device, question):
            is_offered = (me, question.digest) in self.stored and device not in self.forbidden
            return OFFER if is_offered else None

        return ClaimTable(
            me=me,
            neighbours=lambda: set(self.names) - self.dead - {me},
            may_copy=lambda device, *_: device not in self.forbidden,
            find_offer=find_offer,
        )

    def at(self, when, action):
        heapq.heappush(self._queue, (when, next(self._order), action))

    def want(self, name, when=0.0, digest=IMAGE, image_id=IMAGE):
        def received_bytes():
            return int(self.now) if name in self.downloads and name not in self.stalled else 0

        def claim():
            want = Want(image_id=image_id, digest=digest, scope="", received_bytes=received_bytes)
            self._digests[name, self.tables[name].claim(want, self.now)] = digest
            self._step(name)

        self.at(when, claim)

    def kill(self, name):
        self.dead.add(name)
        for each in self.names:
            self._step(each)

    def run(self, *wanting):
        for name in wanting:
            self.want(name)
        while self._queue:
            self.now, _, action = heapq.heappop(self._queue)
            action()
        return self

    def _step(self, name):
        self._perform(name, self.tables[name].step(self.now))

    def _perform(self, name, effects):
        if name in self.dead:
            return
        for effect in effects:
            if isinstance(effect, SendMessage):
                self._send(name, effect.device, messages.encode(effect.message))
            elif isinstance(effect, Proceed):
                self._proceed(name, effect)
        wake_at = self.tables[name].wake_at
        assert wake_at > self.now
        if wake_at < claims.NEVER and self._timers.get(name) != wake_at:
            self._timers[name] = wake_at
            self.at(wake_at, lambda: self._step(name))

    def _send(self, sender, to, body):
        def deliver():
            self._perform(to, self.tables[to].receive(sender, messages.decode(body), self.now))

        self.sent += 1
        is_split = (sender in self.cut_off) != (to in self.cut_off)
        if not is_split and to not in self.old and self.rng.random() >= self.loss:
            self.at(self.now + self.rng.uniform(0.001, 0.02), deliver)

    def _proceed(self, name, effect):
        def finish():
            if name not in self.failing:
                self.stored.add((name, self._digests[name, effect.claim]))
            self._perform(name, self.tables[name].release(effect.claim, self.now))

        self.started_at[name] = self.now
        if not effect.offers:
            self.downloads.append(name)
        if name not in self.stalled:
            self.at(self.now + (COPY_SECONDS if effect.offers else self.download_seconds), finish)


def random_site(seed, **settings):
    rng = Random(seed)
    site = Site("abcdefg"[: rng.randint(2, 7)], seed, **settings)
    site.download_seconds = rng.choice((0.001, 0.03, 2, 70))
    spread = rng.choice((0, 0.02, 0.1, 20))
    for name in site.names:
        site.want(name, rng.uniform(0, spread))
    return site


def test_exactly_one_device_downloads_under_any_schedule():
    for seed in range(150):
        site = random_site(seed).run()
        assert (len(site.downloads), len(site.stored)) == (1, len(site.names)), seed


def test_every_device_gets_the_image_despite_loss_and_rarely_twice():
    sites = [random_site(seed, loss=0.1).run() for seed in range(100)]
    assert all(len(each.stored) == len(each.names) for each in sites)
    assert sum(len(each.downloads) for each in sites) <= 105


def test_each_part_of_a_split_site_downloads_once():
    for seed in range(50):
        site = random_site(seed, cut_off={"b", "d"}).run()
        assert sorted(each in site.cut_off for each in site.downloads) == [False, True], seed


def test_every_device_gets_the_image_if_the_site_splits_at_any_time():
    for seed in range(50):
        site = random_site(seed, loss=0.3)
        site.at(site.rng.uniform(0, 3), lambda site=site: site.cut_off.update("ac"))
        assert len(site.run().stored) == len(site.names), seed


def test_lowest_id_goes_and_the_others_are_notified_at_once():
    site = Site("abc", download_seconds=12).run(*"cba")
    assert site.downloads == ["a"]
    assert max(site.started_at.values()) < 12.1


def test_device_alone_neither_waits_nor_sends():
    site = Site("a").run("a")
    assert (site.started_at, site.sent) == ({"a": 0.0}, 0)


def test_old_neighbour_costs_a_short_wait_and_then_almost_none():
    site = Site("ab", old="a")
    assert site.run("b").started_at["b"] == claims.FIRST_REPLY_TIMEOUT
    site.want("b", 100, LAYER)
    assert site.run().started_at["b"] == 100 + claims.SILENT_REPLY_TIMEOUT


def test_slow_download_is_awaited_while_it_advances():
    assert Site("abc", download_seconds=1000).run(*"abc").downloads == ["a"]


def test_next_device_goes_when_the_fetcher_dies():
    site = Site("abc")
    site.at(3, lambda: site.kill("a"))
    assert site.run(*"abc").downloads == ["a", "b"]
    assert site.started_at["b"] == 3


def test_next_device_goes_when_the_byte_count_stands():
    site = Site("abc", stalled="a").run(*"abc")
    assert site.downloads == ["a", "b"]
    assert 60 <= site.started_at["b"] <= 60 + 2 * claims.REFRESH_INTERVAL


def test_devices_stop_taking_turns_when_every_download_fails():
    site = Site("abcdefg", failing="abcdefg").run(*"abcdefg")
    assert max(site.started_at.values()) < claims.HANDOVERS_MAX * site.download_seconds + 1


def test_neighbour_that_reports_progress_for_ever_is_given_up():
    site = Site("ab", download_seconds=1e9).run(*"ab")
    assert site.started_at["b"] == claims.WAIT_MAX


def test_device_does_not_wait_for_an_image_that_it_may_not_copy():
    site = Site("ab", forbidden="b")
    site.want("b", 1)
    assert site.run("a").downloads == ["a", "b"]
    assert site.started_at["b"] < 1.1


def test_common_layer_of_two_images_is_downloaded_once():
    site = Site("ab")
    site.want("a", 0, LAYER, IMAGE)
    site.want("b", 0, LAYER, OTHER_IMAGE)
    assert site.run().downloads == ["a"]


def test_pull_that_waits_for_an_advancing_layer_does_not_look_stalled():
    site = Site("abc", download_seconds=500, stalled="b")  # b itself receives nothing
    site.want("a", 0, LAYER, OTHER_IMAGE)
    site.want("b", 1)
    site.want("b", 2, LAYER)
    site.want("c", 3)
    assert site.run().started_at["c"] > 500


@pytest.mark.parametrize(
    "message",
    [Question(2**53 - 1, IMAGE, "s" * 256), Answer(2**53 - 1, IMAGE, 1, "fetches", 5, OFFER)],
)
def test_messages_fit_a_datagram_and_damaged_ones_are_ignored(message):
    body = messages.encode(message)
    assert len(body) <= 600
    assert messages.decode(body) == message
    assert all(messages.decode(body[:end]) is None for end in range(len(body)))
