"""The application of the soak test: three deployments, and their manifests.

* ``db``: PostgreSQL with its data in the image's VOLUME, a migration, and a backup every minute.
  It is replicated if the fleet has several devices.
* ``broker``: Mosquitto with a named volume, saving on every change.
* ``shop``: nginx in front of a Python service that uses ``db``, and a UDP echo service.
"""

from dataclasses import dataclass
from pathlib import Path

from tests.soak.fleet import Fleet

HTTP_PORT, MQTT_PORT, UDP_PORT = 8080, 1884, 8125
DEPLOYMENTS = ("db", "broker", "shop")
NAMES = {"broker": ("mosquitto", "mqtt"), "shop": ("api", "backend")}
"""The two names of the workload that a rename changes."""
SYNC_INTERVAL = 10
FAILOVER_AFTER = 25
"""Seconds. A device is back from a short outage before that, so such an outage loses nothing."""


@dataclass(frozen=True, slots=True)
class Settings:
    """What events change in one deployment."""

    name: str = ""
    """The name of the broker, or of the Python service."""
    build: int = 0
    """A variable of PostgreSQL or Mosquitto, or of nginx and the echo service."""
    version: str = "1"
    """The image tag of the Python service."""
    is_broken: bool = False
    """Whether the migration fails, or Mosquitto has an invalid configuration."""
    failover_after: int = FAILOVER_AFTER
    """Seconds for which the database's standby waits for a lost device."""


DB = """
name = "db"
together = true

[workload.postgres]
image = "{registry}/soak/postgres:1"
env = {{ {reporting}, BUILD = "{build}" }}
secrets = {{ password = "$POSTGRES_PASSWORD" }}
serves = [5432]
accepts = ["shop/api", "shop/backend"]
failover = "{db_failover}"
stop_after = "{stop_after}s"
health = {{ tcp = ":5432", {health} }}
{replicate}

[workload.migrate]
image = "{registry}/soak/postgres:1"
command = ["sh", "-ec", '''
    until pg_isready -q; do sleep 0.2; done
    psql -c "{migration}"''']
env = {{ PGHOST = "postgres", PGUSER = "postgres" }}
secrets = {{ password = "$PGPASSWORD" }}
needs = ["postgres"]
failover = "{db_failover}"
run = {{ retries = {retries} }}

[workload.backup]
image = "{registry}/soak/postgres:1"
command = ["sh", "-ec", "pg_dump -t orders -f /backups/new; mv /backups/new /backups/orders.sql"]
env = {{ PGHOST = "postgres", PGUSER = "postgres" }}
secrets = {{ password = "$PGPASSWORD" }}
volumes = ["backups:/backups"]
needs = ["postgres"]
failover = "{db_failover}"
run = {{ at = "{backup_at}", retries = 2, timeout = "{stop_after}s" }}
"""
REPLICATE = 'replicate = {{ every = "{every}s", failover_after = "{after}s", max_lag = "10m" }}'
MIGRATION = "CREATE TABLE IF NOT EXISTS orders (id text PRIMARY KEY)"

BROKER = """
name = "broker"

[workload.{name}]
image = "{registry}/soak/mosquitto:1"
env = {{ {reporting}, BUILD = "{build}" }}
files = {{ "/etc/mosquitto.conf" = "mosquitto.conf" }}
volumes = ["data:/data"]
ports = ["{mqtt_port}:1883"]
publish = "site"
failover = "none"
stop_after = "{stop_after}s"
health = {{ tcp = ":1883", {health} }}
"""
MOSQUITTO_CONF = """
listener 1883
allow_anonymous true
set_tcp_nodelay true
max_queued_messages 0
log_type error
persistence true
persistence_location /data/
autosave_on_changes true
autosave_interval 1
"""

SHOP = """
name = "shop"

[workload.web]
image = "{registry}/soak/nginx:1"
replicas = {web_replicas}
env = {{ {reporting}, BUILD = "{build}" }}
files = {{ "/etc/nginx.conf" = "nginx.conf" }}
ports = ["{http_port}:80"]
publish = "site"
stop_after = "{stop_after}s"
health = {{ http = "http://:80/healthz", {health} }}

[workload.{name}]
image = "{registry}/soak/api:{version}"
replicas = 2
env = {{ {reporting} }}
secrets = {{ password = "$PASSWORD" }}
serves = [8000]
calls = ["db/postgres"]
stop_after = "{stop_after}s"
health = {{ http = "http://:8000/healthz", {health} }}

[workload.echo]
image = "{registry}/soak/api:1"
command = ["sh", "/supervise.sh", "/usr/bin/python3", "-I", "/service.py", "echo"]
env = {{ {reporting}, BUILD = "{build}" }}
ports = ["{udp_port}:8125/udp"]
publish = "site"
stop_after = "{stop_after}s"

[rollout]
healthy_for = "1s"
max_unavailable = 2
"""
NGINX_CONF = """
daemon off;
pid /tmp/nginx.pid;
error_log stderr;
worker_shutdown_timeout 300ms;
events {{}}
http {{
    access_log off;
    client_body_temp_path /tmp/body;
    proxy_temp_path /tmp/proxy;
    fastcgi_temp_path /tmp/fastcgi;
    uwsgi_temp_path /tmp/uwsgi;
    scgi_temp_path /tmp/scgi;
    server {{
        listen 80;
        location = /healthz {{ return 200; }}
        location / {{
            proxy_pass http://{name}:8000;
            proxy_buffering off;
            proxy_connect_timeout 10s;
            proxy_read_timeout 1d;
        }}
    }}
}}
"""
MANIFESTS = {"db": DB, "broker": BROKER, "shop": SHOP}


def initial_settings() -> dict[str, Settings]:
    """Return the settings of each deployment's first revision."""
    return {each: Settings(name=NAMES.get(each, ("",))[0]) for each in DEPLOYMENTS}


def write_manifest(fleet: Fleet, report_port: int, deployment: str, settings: Settings) -> Path:
    """Write a deployment's manifest and configuration files into the fleet's folder."""
    timeout = 5 * fleet.slowdown
    has_standby = len(fleet.devices) > 1
    replicate = REPLICATE.format(
        every=SYNC_INTERVAL * fleet.slowdown, after=settings.failover_after * fleet.slowdown
    )
    text = MANIFESTS[deployment].format(
        registry=fleet.registry,
        reporting=f'SOAK_HOST = "{fleet.host_address}", SOAK_PORT = "{report_port}"',
        health=f'every = "{fleet.slowdown}s", timeout = "{timeout}s", start_period = "5m"',
        stop_after=4 * timeout,
        # An emulated device needs most of a minute to run one container.
        backup_at="* * * * *" if fleet.slowdown == 1 else "0 2 * * *",
        replicate=replicate if has_standby else "",
        db_failover="available" if has_standby else "none",
        web_replicas=min(2, len(fleet.devices)),
        migration="no SQL" if settings.is_broken else MIGRATION,
        retries=0 if settings.is_broken else 2,
        http_port=HTTP_PORT,
        mqtt_port=MQTT_PORT,
        udp_port=UDP_PORT,
        name=settings.name,
        build=settings.build,
        version=settings.version,
    )
    folder = fleet.folder / "soak" / deployment
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "nginx.conf").write_text(NGINX_CONF.format(name=settings.name))
    (folder / "mosquitto.conf").write_text(MOSQUITTO_CONF + "no_option\n" * settings.is_broken)
    (folder / "tutti.toml").write_text(text)
    return folder / "tutti.toml"
