"""Images that imitate the entrypoints of popular ones: user switching, PID 1 and so on.

The first four come in two variants with the same start script: a small one with busybox, and a full
one with the real program from Debian. None is the official image, as the manual states.
"""

import io
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass, replace

from tests.support.podman_box import PodmanBox, run

# As root, it chowns its data folder and switches user; otherwise it keeps its user.
BECOMES = """#!/bin/sh
set -e
if [ "$(id -u)" = 0 ]; then
    find {data} ! -user {user} -exec chown {user} {{}} +
    exec su -s /bin/sh {user} -c "exec $0"
fi
{secret}
mkdir -p {data}/own && chmod 0700 {data}/own && echo started >> {data}/own/starts
{program}
"""
# s6-overlay, and what is started by it.
FIRST = """#!/bin/sh
[ "$$" = 1 ] || {{ echo "fatal: can only run as pid 1" >&2; exit 100; }}
set -e
{start}
echo started >> {data}/starts
{program}
"""
OWNS = """chown -R {user} {data}
su -s /bin/sh {user} -c "mkdir -p {data}/own && chmod 0700 {data}/own"
ls {data}/own"""
PLAIN = """#!/bin/sh
set -e
echo started >> {data}/starts
{program}
"""
SERVES = "exec httpd -f -p {port} -h /www"


@dataclass(frozen=True, slots=True, kw_only=True)
class ImageProfile:
    """What the start script of one image does."""

    script: str
    port: int
    data: str
    user: str = "root"
    number: int = 0
    """The user's UID and GID."""
    folders: tuple[str, ...] = ()
    """Other folders that the user owns."""
    secret: str = ""
    """A file that it reads."""
    start: str = ""
    program: str = SERVES
    runs_as: str = ""
    """The user that its image names."""

    @property
    def text(self) -> str:
        """The start script."""
        known = {"user": self.user, "data": self.data, "port": self.port}
        secret = f"cat {self.secret} > /dev/null" if self.secret else ":"
        return self.script.format(
            secret=secret,
            start=self.start.format(**known),
            program=self.program.format(**known),
            **known,
        )


PASSWORD = "/run/secrets/password"
IMAGE_PROFILES: Mapping[str, ImageProfile] = {
    "postgres": ImageProfile(
        script=BECOMES,
        port=5432,
        data="/var/lib/postgresql/data",
        user="postgres",
        number=999,
        folders=("/var/run/postgresql",),
        secret=PASSWORD,
        program="dd if=/dev/zero of=/dev/shm/x bs=1M count=100 2>&1; rm /dev/shm/x\n" + SERVES,
    ),
    "mariadb": ImageProfile(
        script=BECOMES,
        port=3306,
        data="/var/lib/mysql",
        user="mysql",
        number=998,
        folders=("/run/mysqld",),
        secret=PASSWORD,
    ),
    "mosquitto": ImageProfile(
        script=BECOMES,
        port=1883,
        data="/mosquitto/data",
        user="mosquitto",
        number=1883,
        secret="/mosquitto/config/mosquitto.conf",
    ),
    "nginx": ImageProfile(
        script=BECOMES,
        port=80,
        data="/var/cache/nginx",
        user="nginx",
        number=101,
        program="echo 1 > /run/nginx.pid\n" + SERVES,
    ),
    "assistant": ImageProfile(script=FIRST, port=8123, data="/config", start=":"),
    "zigbee2mqtt": ImageProfile(script=PLAIN, port=8080, data="/app/data"),
    "node-red": ImageProfile(
        script=PLAIN, port=1880, data="/data", user="node-red", number=1000, runs_as="node-red"
    ),
    "frigate": ImageProfile(
        script=FIRST,
        port=8971,
        data="/config",
        user="nobody",
        number=65534,
        start=OWNS + "\necho x > /tmp/cache/x",
    ),
    "syncthing": ImageProfile(
        script=FIRST, port=8384, data="/config", user="abc", number=1000, start=OWNS
    ),
}
"""By the workload's name in docs/guides/common-images.md."""

WHOLE = {
    "postgres": r"""export PATH=/usr/lib/postgresql/15/bin:$PATH
[ -s {data}/db/PG_VERSION ] ||
    initdb -D {data}/db -U postgres --pwfile=/run/secrets/password
exec postgres -D {data}/db -c shared_buffers=100MB""",
    "mariadb": r"""[ -d {data}/db/mysql ] || mariadb-install-db --datadir={data}/db
exec mariadbd --datadir={data}/db --bind-address=0.0.0.0""",
    "mosquitto": "exec mosquitto -c /mosquitto/config/mosquitto.conf",
    "nginx": "exec nginx -c /etc/nginx/usual.conf",
}
"""How Debian's own program is started, where there is one."""
NGINX = """
daemon off;
pid /run/nginx.pid;
error_log stderr;
events {}
http {
    access_log /dev/stdout;
    client_body_temp_path /var/cache/nginx/client_temp;
    proxy_temp_path /var/cache/nginx/proxy_temp;
    fastcgi_temp_path /var/cache/nginx/fastcgi_temp;
    uwsgi_temp_path /var/cache/nginx/uwsgi_temp;
    scgi_temp_path /var/cache/nginx/scgi_temp;
    server { listen 80; }
}
"""
READY = """#!/bin/sh
real=/usr/lib/postgresql/15/bin/pg_isready
[ ! -x $real ] || exec $real "$@"
test -s /var/lib/postgresql/data/own/starts
"""
EXECUTABLE = 0o755
PACKAGES = "postgresql,mariadb-server,mosquitto,nginx-light"


def small(box: PodmanBox, name: str, **changes: str) -> str:
    """Build the busybox variant; return its image ID."""
    base = box.make_image("localhost/base:1")
    return _build(box, base, name, replace(IMAGE_PROFILES[name], **changes))


def whole(box: PodmanBox, base: str, name: str) -> str:
    """Build the variant with Debian's program; ``base`` comes from `debian`."""
    return _build(box, base, name, replace(IMAGE_PROFILES[name], program=WHOLE[name]))


def debian(box: PodmanBox) -> str:
    """Make an image with all the programs; return its ID."""
    archive = box.folder / "debian.tar"
    command = ["mmdebstrap", "--variant=minbase", f"--include={PACKAGES}"]
    run(*command, "bookworm", str(archive))
    made = box.podman("import", "-q", str(archive), "localhost/debian:1").strip()
    archive.unlink()
    return made


def _build(box: PodmanBox, base: str, name: str, profile: ImageProfile) -> str:
    """Add a start script, a user and that one's folders to an image."""
    folder = box.folder / f"build-{name}"
    folder.mkdir(exist_ok=True)
    with tarfile.open(folder / "more.tar", "w") as tar:
        _add(tar, "entry", profile.text, EXECUTABLE)
        _add(tar, "usr/bin/pg_isready", READY, EXECUTABLE)
        _add(tar, "etc/nginx/usual.conf", NGINX)
        user, number = profile.user, profile.number
        root, other = "root:x:0:0::/:/bin/sh", f"{user}:x:{number}:{number}::/:/bin/sh"
        _add(tar, "etc/passwd", f"{root}\n{other}\n")
        _add(tar, "etc/group", f"root:x:0:\n{user}:x:{number}:\n")
        for path in (profile.data, *profile.folders):
            entry = tarfile.TarInfo(path.lstrip("/"))
            entry.type, entry.mode = tarfile.DIRTYPE, EXECUTABLE
            entry.uid = entry.gid = number
            tar.addfile(entry)
    runs_as = profile.runs_as or "root"
    lines = f'FROM {base}\nADD more.tar /\nUSER {runs_as}\nENTRYPOINT ["/entry"]\n'
    (folder / "Dockerfile").write_text(lines)
    return box.podman("build", "-q", "-t", f"localhost/{name}:1", str(folder)).strip()


def _add(tar: tarfile.TarFile, name: str, text: str, mode: int = 0o644) -> None:
    entry, content = tarfile.TarInfo(name), text.encode()
    entry.size, entry.mode = len(content), mode
    tar.addfile(entry, io.BytesIO(content))
