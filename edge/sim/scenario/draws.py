"""Generate random scenarios from a seed, for each kind of simulation."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from random import Random

from edge.model import Rejoin, Run, Workload
from edge.sim import fleet
from edge.sim.network import CLEAN, Weather
from edge.sim.scenario import faults
from edge.sim.scenario.faults import Dice
from edge.sim.scenario.scenario import Scenario

GENERAL_FOR = 200.0
STRICT_FOR = 360.0
JOBS_FOR = 300.0
QUIET_FOR = 3600.0
ROUGH = Weather(loss=0.2, delay=0.05, jitter=0.2)
"""20 % loss and 50 to 250 ms: the worst that must not cause a false failover."""


def workload(name: str, failover: str, replicas: int = 0, **more: object) -> Workload:
    fields = {"name": name, "failover": failover, "replicas": replicas, **more}
    return Workload(image=fleet.image("registry.example/app:1"), **fields)  # type: ignore[arg-type]


def general(seed: int) -> Scenario:
    """Return a fleet of one or two sites with random faults of all kinds."""
    rng = _rng(seed, "general")
    sites = rng.choice([{"a": 2}, {"a": 3}, {"a": 3}, {"a": 5}, {"a": 3, "b": 2}])
    policy: Rejoin = rng.choice(["keep_original", "keep_taker", "keep_longest"])
    web = workload("web", "available", rng.randint(1, 3), rejoin=policy)
    fixed = workload("fixed", "none", 1)
    quality = rng.choice([CLEAN, CLEAN, Weather(loss=0.05), ROUGH])
    rec = workload("rec", "strict", 1, lease=_lease(quality, rng))
    scenario = Scenario(
        seed=seed,
        sites=sites,
        deployments={"web": (web, fixed), "rec": (rec,)},
        lasts=GENERAL_FOR,
        weather=quality,
    )
    names = tuple(each.name for each in fleet.machines(sites))
    config = Dice(nodes=names, lasts=GENERAL_FOR, has_voters=len(sites) == 1)
    return replace(scenario, faults=faults.draw(config, rng))


def sites(seed: int) -> Scenario:
    """Return two or three sites with per-site workloads and random faults.

    Some of the workloads are co-located on one device.
    """
    rng = _rng(seed, "sites")
    sizes = rng.choice([{"a": 2, "b": 2}, {"a": 3, "b": 2}, {"a": 3, "b": 1, "c": 2}])
    policy: Rejoin = rng.choice(["keep_original", "keep_taker", "keep_longest"])
    quality = rng.choice([CLEAN, CLEAN, Weather(loss=0.05), ROUGH])
    broker = workload("broker", "available", rejoin=policy, every="site")
    till = workload("till", "strict", lease=_lease(quality, rng), every="site")
    fixed = workload("fixed", "none", sites=("a",), every="site")
    web = workload("web", "available", rng.randint(1, 2))
    shop = [
        workload(name, "available", count, rejoin=policy)
        for name, count in (("db", 1), ("api", 2))
    ]
    near = [workload(each, "available", every="site") for each in ("log", "view")]
    names = tuple(each.name for each in fleet.machines(sizes))
    config = Dice(nodes=names, lasts=GENERAL_FOR, has_voters=False)
    return Scenario(
        seed=seed,
        sites=sizes,
        deployments={
            "iot": (broker, fixed),
            "till": (till,),
            "web": (web,),
            "shop": tuple(shop),
            "near": tuple(near),
        },
        together=frozenset({"shop", "near"}),
        lasts=GENERAL_FOR,
        weather=quality,
        faults=faults.draw(config, rng),
    )


def strict(seed: int) -> Scenario:
    """Return one ``strict`` replica at a site of 2, 3 or 5, with many faults."""
    rng = _rng(seed, "strict")
    count = (2, 3, 5)[seed % 3]
    quality = rng.choice([CLEAN, CLEAN, CLEAN, Weather(loss=0.1), ROUGH])
    rec = workload("rec", "strict", 1, lease=_lease(quality, rng))
    scenario = Scenario(
        seed=seed,
        sites={"a": count},
        deployments={"rec": (rec,)},
        lasts=STRICT_FOR,
        weather=quality,
    )
    names = tuple(f"n{each + 1}" for each in range(count))
    config = Dice(nodes=names, lasts=STRICT_FOR, most=30, weights=faults.STRICT)
    return replace(scenario, faults=faults.draw(config, rng))


def jobs(seed: int) -> Scenario:
    """Return a site that runs jobs, with many power losses."""
    rng = _rng(seed, "jobs")
    count = rng.choice([2, 3, 3, 5])
    minutely = Run(at="* * * * *", retries=rng.randint(0, 2), late=30.0)
    once = Run(retries=rng.randint(0, 3), timeout=rng.choice([5.0, 60.0]))
    night = (
        workload("clean", "none", 1, run=once),
        workload("backup", "none", 1, run=minutely),
        workload("count", "available", 1, run=once),
    )
    quality = rng.choice([CLEAN, CLEAN, Weather(loss=0.05), ROUGH])
    lease = _lease(quality, rng)
    pay = (
        workload("pay", "strict", 1, lease=lease, run=once),
        workload("bill", "strict", 1, lease=lease, run=minutely),
    )
    close = workload("close", "strict", lease=lease, every="site", run=minutely)
    evening = _workflow(rng.choice([minutely, once]), rng)
    names = tuple(f"n{each + 1}" for each in range(count))
    config = Dice(nodes=names, lasts=JOBS_FOR, most=20, weights=faults.JOBS)
    return Scenario(
        seed=seed,
        sites={"a": count},
        deployments={"night": night, "pay": pay, "till": (close,), "evening": evening},
        together=frozenset({"evening"}),
        lasts=JOBS_FOR,
        failures=0.3,
        weather=quality,
        faults=faults.draw(config, rng),
    )


def quiet(seed: int, lasts: float = QUIET_FOR) -> Scenario:
    """Return five healthy devices on a bad network, one with a busy CPU."""
    web = workload("web", "available", 3)
    rec = workload("rec", "strict", 1)
    return Scenario(
        seed=seed,
        sites={"a": 5},
        deployments={"web": (web,), "rec": (rec,)},
        lasts=lasts,
        weather=ROUGH,
        busy=("n3",),
    )


KINDS: Mapping[str, Callable[[int], Scenario]] = {
    "general": general,
    "sites": sites,
    "strict": strict,
    "jobs": jobs,
    "quiet": quiet,
}


def _workflow(trigger: Run, rng: Random) -> tuple[Workload, ...]:
    """Return a three-step workflow per site; the last runs if the second fails."""
    failover = rng.choice(["none", "available"])  # `strict` cannot be co-located
    step = Run(retries=rng.randint(0, 1))
    return (
        workload("collect", failover, every="site", run=trigger),
        workload("send", failover, every="site", run=step, needs=("collect",)),
        workload("alarm", failover, every="site", run=step, needs=("send:failed",)),
    )


def _lease(quality: Weather, rng: Random) -> float:
    """Return a lease duration. Short leases need a network without loss."""
    return rng.choice([8.0, 15.0] if quality.loss else [3.0, 4.0, 8.0, 8.0, 15.0])


def _rng(seed: int, purpose: str) -> Random:
    return Random(f"{seed} {purpose}")  # noqa: S311 - not for security
