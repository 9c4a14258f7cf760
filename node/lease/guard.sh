#!/bin/sh
# The lease guard (fencing): kills a `strict` container whose lease was not renewed in
# time, even if the daemon is gone. Usage: `guard.sh FOLDER`, e.g. <run>/leases.
#
# FOLDER/*.lease   one line each: DEADLINE PIDFILE CONTAINER. The deadline is in seconds
#                  since boot with two decimals, counting suspend: the first field of
#                  /proc/uptime. Files are replaced by rename, so reads are atomic.
# FOLDER/*.killed  written after a kill. The daemon deletes it and emits an event.
# FOLDER/guard     the guard's heartbeat, written every round: seconds since boot, PID.
# FOLDER/wake      a FIFO; a line in it wakes the guard. The daemon may hold it open until
#                  it first needs the guard, which meanwhile checks only rarely.
#
# After its deadline a container is killed whenever it is seen, so one that starts under
# a stale lease dies too. A line with an unreadable deadline counts as expired, to be
# safe. A line without a container is ignored.
#
# A PID alone is never trusted: the process must be in the cgroup that Podman names
# after the container. If the PID file is no help, all processes are searched.
#
# The guard sleeps as long as the known leases allow. After writing a new lease, the
# daemon wakes it until the heartbeat shows it was seen, then starts the container.
#
# Under bash it starts no process, so it needs little CPU time and no working disk. Other
# shells run `sleep`, and are woken by SIGCONT. It exits when its folder is gone or
# another guard is running there.

# Before bash 5.2, and in POSIX mode, `read -t` relies on SIGALRM and can hang forever.
is_recent='((BASH_VERSINFO[0] * 100 + BASH_VERSINFO[1] >= 502))'
if [ -z "$GUARD_HAS_BASH" ] && bash -c "$is_recent" 2>/dev/null; then
    GUARD_HAS_BASH=1 LC_ALL=C exec bash +o posix "$0" "$@"
fi

folder=$1
calm=250   # hundredths of a second between checks, unless woken
alert=50   # the same while a lease is expired: its container lives at most this long
fresh=500  # age at which another guard's heartbeat is stale
idle=15    # seconds between checks until it is needed; an updater waits 20 s for one
search=4   # rounds between searches through all processes

trap '' HUP INT
cd "$folder" || exit 1

# Converts seconds in $1 (12.34, as in /proc/uptime) to $hundredths, or fails.
count() {
    case $1 in
    *[!0-9.]* | *.*.* | .* | *. | ????????????????*) return 1 ;;
    *.[0-9][0-9]) hundredths=${1%.*}${1#*.} ;;
    *) return 1 ;;
    esac
    while :; do # a leading zero would make it octal
        case $hundredths in
        0?*) hundredths=${hundredths#0} ;;
        *) return 0 ;;
        esac
    done
}

# Whether process $1 belongs to container $2; conmon's own group is not the container's.
belongs() {
    while read -r group; do
        case $group in
        *"/libpod-$2"*) return 0 ;;
        esac
    done 2>/dev/null <"/proc/$1/cgroup"
    return 1
}

# Kills container $2, whose PID file is $1. Fails if it finds no process.
strike() {
    pid=
    [ -r "$1" ] && read -r pid <"$1"
    case $pid in
    '' | *[!0-9]*) ;;
    *) belongs "$pid" "$2" && kill -9 "$pid" 2>/dev/null && return ;;
    esac
    [ $((round % search)) -eq 0 ] || return
    missed=1
    for process in /proc/[0-9]*; do
        belongs "${process#/proc/}" "$2" && kill -9 "${process#/proc/}" 2>/dev/null && missed=0
    done
    return $missed
}

# Whether another guard is running in this folder. A zombie has no working directory.
taken() {
    beat= other=
    [ -r guard ] && read -r beat other <guard
    case $other in
    '' | "$$" | *[!0-9]*) return 1 ;;
    esac
    [ -d "/proc/$other/cwd" ] && count "$beat" && [ $((now - hundredths)) -lt $fresh ]
}

has_fifo() {
    [ -n "$GUARD_HAS_BASH" ] && [ -p wake ]
}

# Waits for $1 seconds, or until it is woken.
pause_for() {
    if has_fifo; then
        read -r -t "$1" _ <>wake
        [ $? -eq 1 ] || return # 1 means that the FIFO has failed
    fi
    trap : CONT
    # On a failed disk `sleep` cannot start. The loop then spins, but must not flood the journal.
    sleep "$1" 2>/dev/null &
    # Unlike `sleep`, `wait` returns on a signal; the sleep is then no longer needed.
    wait $! || kill $! 2>/dev/null
    trap - CONT
}

# Waits longer while the daemon holds the FIFO open. Fails as soon as nobody holds it.
pause_until_needed() {
    # Opening a FIFO only for reading would block while it has no writer.
    has_fifo && exec 3<>wake 4<wake 3>&- || return
    read -r -t $idle _ <&4
    [ $? -ne 1 ]
}

# A shell's code is read from the disk when it first runs, which may be after a disk failure.
# So run the commands of a kill once, without effect.
round=0
strike /dev/null // # no cgroup's path contains this
kill -0 $$ 2>/dev/null
read -r -t 1 _ </dev/null 2>/dev/null

while [ -d "$folder" ]; do
    read -r uptime rest </proc/uptime || exit 1
    count "$uptime" || exit 1
    now=$hundredths
    taken && exit 0
    # Not truncated first, so a concurrent reader sees the old line or the new one.
    echo "$uptime $$" 1<>guard || exit 1
    pause=$calm
    for lease in *.lease; do
        [ -r "$lease" ] || continue
        deadline= pidfile= container=
        read -r deadline pidfile container rest <"$lease"
        case $container in
        *[!0-9a-f]*) continue ;;
        ????????????*) ;;
        *) continue ;;
        esac
        count "$deadline" || hundredths=0
        left=$((hundredths - now))
        if [ $left -le 0 ]; then
            strike "$pidfile" "$container" && echo >"${lease%.lease}.killed"
            [ "$pause" -le $alert ] || pause=$alert
        elif [ $left -lt "$pause" ]; then
            pause=$left
        fi
    done
    round=$((round + 1))
    case $pause in
    ?) seconds=0.0$pause ;;
    ??) seconds=0.$pause ;;
    *) seconds=${pause%??}.${pause#?} ;;
    esac
    [ "$lease" = '*.lease' ] && pause_until_needed || pause_for "$seconds"
done
