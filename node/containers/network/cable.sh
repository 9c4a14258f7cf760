#!/bin/sh
# OCI hook: connects a container to its device with a veth pair. It runs at every start
# of a container that has the annotation tutti.address, before its first process. If it
# fails, the container does not start. It runs few programs, as each delays the start.
# Installed hook files name this path, so do not rename the file.
set -e
state=''
while read -r line || [ "$line" ]; do # crun 1.28 indents its JSON over many lines
    state=$state$line
done
pid=${state##*'"pid":'} pid=${pid# } pid=${pid%%[,\}]*}
address=${state##*'"tutti.address":'} address=${address#*'"'} address=${address%%'"'*}
place=${address##*.} gate=${address%.*}.1
port=tt$place
case $pid:$place in
*[!0-9:]* | :* | *:) echo "tutti: no process or address in $state" >&2 && exit 1 ;;
esac
inside=fd54:7574:7469:
# udev would replace a random MAC address, perhaps after the container has cached it.
mac=02:54:75:74:74:69
# A container receives packets of the LAN's size, but sends none too large for WireGuard.
mtu='mtu 1420'

cd /proc/sys/net
value() { # only the first digit: the shell reads sysctls byte by byte
    read -r now <"$1" || :
}
turn_on() {
    value "$1"
    [ "$now" = 1 ] || echo 1 >"$1"
}
turn_on ipv4/ip_forward
# Many short connections would fill the conntrack table with closed ones.
closed=netfilter/nf_conntrack_tcp_timeout_time_wait now=0
[ ! -e "$closed" ] || value "$closed"
[ "$now" != 1 ] || [ "$(cat "$closed")" != 120 ] || echo 30 >"$closed"
delete='' six='' six_inside='' now=1
[ ! -e "ipv4/conf/$port" ] || delete="link delete $port"
[ ! -e ipv6/conf/all/disable_ipv6 ] || value ipv6/conf/all/disable_ipv6
if [ "$now" = 0 ]; then
    value ipv6/conf/all/forwarding
    # With forwarding on, router advertisements are ignored unless accept_ra is 2.
    [ "$now" = 1 ] || for each in ipv6/conf/*/accept_ra; do
        value "$each"
        [ "$now" != 1 ] || echo 2 >"$each"
    done
    turn_on ipv6/conf/all/forwarding
    six="address add $inside:1/128 dev $port nodad
route replace $inside:$place/128 dev $port"
    six_inside="address add $inside:$place/128 dev eth0 nodad
route add $inside:1/128 dev eth0 $mtu
route add ::/0 via $inside:1 dev eth0 $mtu"
fi

ip -batch - <<X
$delete
link add $port address $mac type veth peer name eth0 netns $pid
address add $gate/32 dev $port
link set $port up
route replace $address/32 dev $port
$six
X
# For DNAT to and from the device's loopback. table.nft drops what is sent there directly.
echo 1 >"ipv4/conf/$port/route_localnet"
[ ! -e "ipv6/conf/$port" ] || echo 0 >"ipv6/conf/$port/accept_ra"
exec nsenter --net="/proc/$pid/ns/net" ip -batch - <<X
link set lo up
link set eth0 up
address add $address/32 dev eth0
route add $gate dev eth0 $mtu
route add default via $gate $mtu
$six_inside
X
