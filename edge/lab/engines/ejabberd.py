"""One machine of an MQTT cluster: Debian's ejabberd, as one process in the foreground.

- Every machine is started alike, in any order or at once, and the same command starts
  it again after any end. It begins with an empty database and copies that of a peer
  that serves; hub and devices publish again what all of them lost.
- Machines that lost sight of each other serve on, each alone. When they meet, the one
  with the later name begins anew, in the same process.
- It is ready when it answers TLS; its MQTT port opens seconds before. That and
  `PEER_PORT` are all it listens on, at its own address; there is no epmd. It writes
  only to its own folder.
"""

import hashlib
from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from edge import files
from edge.errors import LabError
from edge.lab import programs
from hub.broker.mosquitto_config import KEY
from hub.broker.products import ejabberd

PORT, PEER_PORT = 8883, 5210
LIBRARIES = Path("/usr/lib")
FRUGAL = (
    *("+S", "1", "+SDcpu", "1", "+SDio", "2", "+Q", "65536"),
    *("+sbwt", "none", "+sbwtdcpu", "none", "+sbwtdio", "none"),
)
"""One scheduler, which sleeps when it has no work."""

# Erlang. Whoever holds the lock joins or founds, so there is never a second founder.
# Peers ask a machine's index of topics as soon as it has joined, and drop whoever
# publishes while there is none: so that is made first.
LIFE = """
Serving = fun() ->
    [P || P <- Peers, net_adm:ping(P) == pong,
          rpc:call(P, ejabberd, is_loaded, [], 10000) == true]
end,
Lock = fun Again() ->
    Serving(),
    global:set_lock({joining, self()}, [node() | nodes()], 0)
        orelse begin timer:sleep(200 + rand:uniform(300)), Again() end
end,
Join = fun(Peer) ->
    rpc:call(Peer, mnesia, del_table_copy, [schema, node()]),
    ok = mnesia:start(),
    {ok, [_ | _]} = mnesia:change_config(extra_db_nodes, [Peer]),
    mnesia:change_table_copy_type(schema, node(), disc_copies),
    [mnesia:add_table_copy(
         T, node(), rpc:call(Peer, mnesia, table_info, [T, storage_type]))
     || T <- mnesia:system_info(tables) -- [schema]]
end,
Begin = fun() ->
    Lock(),
    filelib:fold_files(mnesia:system_info(directory), "", false,
                       fun(File, _) -> file:delete(File) end, ok),
    lists:foreach(Join, lists:sublist(Serving(), 1)),
    {ok, _} = application:ensure_all_started(ejabberd, permanent),
    global:del_lock({joining, self()})
end,
Watch = fun Again() ->
    timer:sleep(2000),
    case [P || P <- Serving() -- mnesia:system_info(running_db_nodes), P < node()] of
        [] -> ok;
        _ -> application:stop(ejabberd), mnesia:stop(), Begin()
    end,
    Again()
end,
mqtree:register(mqtt_sub_index, mqtree:new()),
Begin(),
spawn(fun() -> erlang:display(catch Watch()), halt(1) end).
"""


class ClusterMember(Struct, frozen=True, kw_only=True):
    """One machine: its own folder, its IPv4 address and those of the others."""

    folder: Path
    address: str
    peers: tuple[str, ...]
    port: int = PORT
    peer_port: int = PEER_PORT
    """Where the machines talk to each other; the same on all of them."""


class Invocation(Struct, frozen=True, kw_only=True):
    """A command line, and the whole of its environment."""

    argv: tuple[str, ...]
    environment: Mapping[str, str]


def check() -> None:
    """Raise `LabError` unless ejabberd is installed."""
    _installed()


def prepare(written: Path, member: ClusterMember) -> Invocation:
    """Write a machine's configuration, and return how it is started.

    ``written`` is the folder of ``edge-hub broker --for ejabberd``; the process reads
    it at each start. Raises `LabError` without that, or without ejabberd.
    """
    erl, libraries = _installed()
    if not (written / ejabberd.RULES).is_file():
        problem = f"cannot start ejabberd: {written} has no rules for it"
        raise LabError(f"{problem}; run `edge-hub broker {written} --for ejabberd`")
    folder = member.folder.absolute()
    told = ejabberd.config(str(written.absolute()), member.port, member.address)
    files.write(folder / ejabberd.CONFIG, told.encode())
    # Whoever knows the cookie runs code there: it is as secret as the broker's key.
    cookie = hashlib.sha256((written / KEY).read_bytes()).hexdigest()
    files.write(folder / ".erlang.cookie", cookie.encode())
    return Invocation(
        argv=(erl, *FRUGAL, *_words(member, folder)),
        environment={
            "PATH": programs.PATH,
            "HOME": str(folder),
            "LANG": "C.UTF-8",
            "ERL_LIBS": str(libraries),
            "ERL_CRASH_DUMP_SECONDS": "0",
            "EJABBERD_CONFIG_PATH": str(folder / ejabberd.CONFIG),
            "EJABBERD_LOG_PATH": str(folder / "ejabberd.log"),
        },
    )


def _words(member: ClusterMember, folder: Path) -> tuple[str, ...]:
    peers = ", ".join(f"'ejabberd@{p}'" for p in member.peers if p != member.address)
    interface = f"{{{member.address.replace('.', ',')}}}"
    return (
        *("+Bd", "-noinput", "-name", f"ejabberd@{member.address}"),
        *("-start_epmd", "false", "-erl_epmd_port", str(member.peer_port)),
        *("-kernel", "inet_dist_use_interface", interface),
        *("-kernel", "net_ticktime", str(ejabberd.SILENT_FOR)),
        *("-mnesia", "dir", f'"{folder}/database"', "core_dir", f'"{folder}"'),
        *("-eval", " ".join(f"Peers = [{peers}], {LIFE}".split())),
    )


def _installed() -> tuple[str, Path]:
    """Return Erlang's program, and the folder in which it finds ejabberd."""
    erl, found = programs.find("erl"), sorted(LIBRARIES.glob("*/ejabberd-*/ebin"))
    if erl is None or not found:
        install = "apt-get install --no-install-recommends ejabberd"
        raise LabError(f"cannot start a cluster of brokers; run {install}")
    return erl, found[0].parents[1]
