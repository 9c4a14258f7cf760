"""Run one benchmark, as root, while no other benchmark runs on this machine.

The benchmarks measure the packaged programs, which are built first if the source has changed.
Without a name, list the benchmarks. The report goes to stdout and progress to stderr; ``-o json``
includes every sample. A missed target of the floating address or the shops makes the exit code 1.
Other misses are only reported.
"""

import argparse
import importlib
import signal
import sys
from contextlib import ExitStack
from dataclasses import replace

from tests.bench import measure, packages
from tests.bench.measure import BenchFailed
lazy from tests.bench import last_release

BENCHES = {
    "deploy": "time to deploy three containers, compared with Podman and Swarm",
    "compose": "time until a five-service stack answers, compared with Docker Compose",
    "shipping": "uplink traffic and memory use of image updates, compared with registry pulls",
    "upgrade": "uplink traffic of upgrading the daemon and the operating system",
    "crash": "time to recover from kill -9 of a container",
    "restart": "duration of edgectl restart for 3 and 30 workloads, compared with Podman",
    "reach": "round-trip latency of edgectl exec",
    "transfer": "duration of edgectl port-forward and cp on a slow link, compared with TCP",
    "copying": "CPU time of edgectl cp and port-forward on a LAN, compared with tar over TLS",
    "net": "connection rate to a service, on one device and across devices",
    "reroute": "failed service requests during rollouts and failover, and DNS latency",
    "firewall": "time to restore the nftables rules after a flush",
    "jobs": "duration of one function run, compared with direct Podman API calls",
    "messages": "message loss: 600 messages to a function whose device loses power ten times",
    "schedules": "resource use of an idle device with 20 schedules and 5 functions",
    "once": "duplicate runs of a once-per-site schedule (simulated)",
    "machines": "boot time, memory overhead and shutdown time of a virtual machine",
    "failover": "outage after a device failure, compared with keepalived, Patroni and Swarm",
    "address": "CPU use of the device that holds a floating address",
    "replication": "disk writes, traffic and pauses of volume replication, compared with rsync",
    "first_sync": "CPU time of a volume's first sync, compared with rsync",
    "backup": "upload size, disk writes and memory of backups, compared with plain restic",
    "data_moves": "downtime of a database in a drain, compared with its own stop and start",
    "plan": "duration of edgectl plan for 1,000 devices, and 10,000 replicas",
    "shops": "duration of edgectl plan, secret generate and site import for many shops",
    "apply": "duration of edgectl apply for 100 unchanged manifests",
    "hub": "hub CPU and memory with 1,000 devices and 50 wall displays",
    "scale": "rollouts, listings, restarts and reconnection storms with up to 10,000 devices",
    "inventory": "duration of edgectl get inventory for 10,000 devices, compared with status",
    "telemetry": "cost of application metrics for the hub and a device, and their pages",
    "hubs": "recovery time and data loss when the leader hub fails",
    "site": "enrolment and first deploy for a site of 250 devices",
    "rollout": "rolling update of three devices under load, compared with Swarm",
    "rollback": "time from a failed health check until the previous revision responds",
    "mesh": "mesh traffic, false failure detections and cold start time",
    "sites": "mesh traffic and failure detection time for 2 to 50 devices (simulated)",
    "idle": "memory, CPU and traffic of an idle device, compared with Swarm",
    "idle_baseline": "CPU and memory of an idle device, compared with the last release",
    "proxy": "memory that support for HTTP proxies takes on a device without one",
    "sickness": "disk writes of detecting sickness",
    "board": "applications and faults on small boards, compared with the last release",
    "size": "installed size of the packages, compared with the last release",
    "services": "resource use of an idle device in a large site with many services",
    "drain": "deploy latency while a device uploads a week of metrics over a slow link",
    "month": "monthly uplink traffic of an idle device",
    "cli": "start-up time of edgectl --help",
    "logs": "edgectl logs -f: time to the first line, and streaming 5,000 lines a second",
    "pages": "dashboard render time with 10,000 devices and 50 wall displays",
    "install": "time from fresh Debian machines to running containers, compared with Swarm",
    "enrol": "time to enrol 20 devices at once",
    "broker": "time to resync after the broker loses its database",
}
IN_PROCESS = frozenset({"drain", "once", "pages", "proxy", "sites"})
"""Benchmarks that import the code that they measure instead of starting a program."""


def main() -> int:
    """Run the selected benchmark and return the exit code."""
    parser = argparse.ArgumentParser(prog="./dev bench", description=__doc__)
    parser.add_argument("--prepare", action="store_true", help="only build and unpack the packages")
    subparsers = parser.add_subparsers(dest="name", metavar="NAME")
    for name, text in BENCHES.items():
        subparser = subparsers.add_parser(name, help=text)
        # The packages' Python cannot load the compiled libraries that some benchmarks import.
        if name not in sys.argv[1:]:
            continue
        module = importlib.import_module(f"tests.bench.{name}")
        subparser.description = module.__doc__
        subparser.add_argument("-o", "--output", choices=("table", "json"), default="table")
        subparser.add_argument(
            "--no-wait", action="store_true", help="do not wait for idle CPUs (for a smoke test)"
        )
        module.add_arguments(subparser)
        if hasattr(module, "COMPARED"):
            last_release.add_argument(subparser)
    args = parser.parse_args()
    if args.name is None and not args.prepare:
        parser.print_help()
        return 0
    if args.name and args.no_wait:
        measure.QUIET_WITHIN = measure.QUIET_FOR
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # remove the lab, as after Ctrl-C
    try:
        with ExitStack() as lock:
            lock.enter_context(measure.exclusive_lock())
            packages.prepare()
            if args.name in IN_PROCESS:
                packages.restart_with_packaged_modules()
            programs = f"packaged: {packages.describe()}"
            if args.prepare:
                print(programs)
                return 0
            module = importlib.import_module(f"tests.bench.{args.name}")
            if getattr(args, "compare", 0) > 0:
                lock.close()  # each run takes it
                report = last_release.compare(args.name, module.COMPARED, args.compare)
            else:
                report = module.run_benchmark(args)
    except BenchFailed as error:
        print(f"bench: {error}", file=sys.stderr)
        return 1
    format_report = measure.as_json if args.output == "json" else measure.table
    print(format_report(replace(report, programs=programs)))
    return int(any(target.is_required and not target.is_met for target in report.targets))


if __name__ == "__main__":
    sys.exit(main())
