#!/bin/sh
# A lab cannot reach Docker Hub. This copies the machine's own Mosquitto into FOLDER, in the layout
# of the image eclipse-mosquitto, for `edgectl lab image`.
set -eu
root=${1:?usage: lab-image.sh FOLDER}

umask 022
mkdir -p "$root/mosquitto/config" "$root/mosquitto/data"
chown 1883 "$root/mosquitto/data"
cp --parents /usr/sbin/mosquitto $(ldd /usr/sbin/mosquitto | grep -o '/[^ ]*') "$root"
# A bridge looks names up in a thread, for which the C library loads this one.
cp --parents /lib/*/libgcc_s.so.1 "$root"
