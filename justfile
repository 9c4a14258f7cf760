# Run these as `./dev RECIPE`: it installs what they need first.
set shell := ["sh", "-eu", "-c"]

# A fleet on one machine is made of network namespaces and containers, which are root's.
# Through sudo nothing is written into the tree, or it would belong to root as well.
root := if `id -u` == "0" { "" } else {
    "sudo env PATH=\"$PATH\" ${CI+CI=\"$CI\"} PYTHONDONTWRITEBYTECODE=1"
}

# lists the recipes
[private]
default:
    @just --list --unsorted

# narrates a whole fleet on this machine: three devices, a deploy, a power cut
demo:
    {{ root }} python -m edge.lab.demo

# everything that CI runs: style, types, arrows, unit tests and laws, the real parts
test:
    python -m tests.everything

# all that takes long, before a release: fresh seeds, whole images, storms, forgeries
night:
    python -m tests.everything night

# before each commit: format, lint, types, arrows, quick tests; offline, about a minute
check: _format lint types arch quick

# writes every file the way `check` wants it
fmt:
    ruff format .
    ruff check --fix-only --quiet .

[private]
_format:
    ruff format --check .

# style and common errors, rule by rule in pyproject.toml
lint:
    ruff check .

# mypy, strict on the four packages
types:
    mypy

# who may import whom (.importlinter)
arch:
    lint-imports

# one file per module, and a glance at each law; four at once, as some wait for a disk
quick *ARGS:
    pytest -n 4 --hypothesis-profile=quick -m "not slow" --ignore=tests/adversary \
        --ignore=tests/integration --ignore=tests/bench --ignore=tests/chaos \
        --ignore=tests/sim --ignore=tests/firmware --ignore=tests/interop {{ ARGS }}

# one file per module, the laws in full, and a share of the adversary's attempts
unit *ARGS:
    pytest -n 4 -m "not long" --ignore=tests/integration --ignore=tests/bench \
        --ignore=tests/chaos --ignore=tests/firmware --ignore=tests/interop {{ ARGS }}

# Real Mosquitto, Podman and namespaces, as root; four files at once, as most is waiting.
integration *ARGS="tests/integration":
    {{ root }} pytest -p no:cacheprovider -n 4 --dist loadfile --no-loadscope-reorder \
        -m "integration and not long" {{ ARGS }}

# other people's programs on a real lab, as root: `./dev interop -k prometheus`
interop *ARGS:
    {{ root }} pytest -p no:cacheprovider {{ ARGS }} tests/interop

# fleets in virtual time on fresh seeds: three minutes of them, at least 300
sim *ARGS:
    python -m tests.sim.campaign general --seeds 300 --seconds 180 {{ ARGS }}

# Every law on the same seeds each time, so that red means the change; `night` has fresh ones.
[private]
_sim:
    python -m tests.sim.campaign general --first 1 --seeds 16
    python -m tests.sim.campaign sites --first 1 --seeds 8
    python -m tests.sim.campaign strict --first 1 --seeds 24
    python -m tests.sim.campaign jobs --first 1 --seeds 12
    python -m tests.sim.campaign rollouts --first 1 --seeds 4

# two or three sites that have one of each workload, on bad days: `./dev sim-sites 1000`
sim-sites SEEDS="300" *ARGS:
    python -m tests.sim.campaign sites --seeds {{ SEEDS }} {{ ARGS }}

# `strict` replicas on very bad days of six virtual minutes: `./dev sim-strict 10000`
sim-strict SEEDS="300" *ARGS:
    python -m tests.sim.campaign strict --seeds {{ SEEDS }} {{ ARGS }}

# work that ends, on days with many power cuts: `./dev sim-jobs 1000`
sim-jobs SEEDS="300" *ARGS:
    python -m tests.sim.campaign jobs --seeds {{ SEEDS }} {{ ARGS }}

# a thousand devices in ten waves, a hub that forgets: `./dev sim-rollouts 1000`
sim-rollouts SEEDS="100" *ARGS:
    python -m tests.sim.campaign rollouts --seeds {{ SEEDS }} {{ ARGS }}

# an hour of 20 % loss, 50 to 250 ms and a busy processor: no false deaths
sim-quiet SEEDS="10" *ARGS:
    python -m tests.sim.campaign quiet --seeds {{ SEEDS }} {{ ARGS }}

# the image of docs/firmware.md from recipe to working device, in QEMU, as root
image-smoke *ARGS:
    {{ root }} pytest -p no:cacheprovider -s -m "not long" {{ ARGS }} \
        tests/firmware/test_page.py tests/firmware/test_arm64.py

# two devices from one image: power cuts, no hub, damaged disks, idle minutes
image-test *ARGS:
    {{ root }} pytest -p no:cacheprovider -s -x {{ ARGS }} tests/firmware \
        --ignore=tests/firmware/test_debian.py

# the device package on booted Debian 12 and 13 with AppArmor: `./dev debian-test -k trixie`
debian-test *ARGS:
    {{ root }} env TUTTI_PACKAGE="${TUTTI_PACKAGE-}" TUTTI_TEST_CACHE="${TUTTI_TEST_CACHE-}" \
        pytest -p no:cacheprovider -s -v {{ ARGS }} tests/firmware/test_debian.py

# the arm64 image, built and booted by emulation: by hand, about 20 minutes
image-test-arm64 *ARGS: _emulation
    {{ root }} env TUTTI_RECIPE=debian-arm64 pytest -p no:cacheprovider -s -x \
        -m "not long and not work" {{ ARGS }} tests/firmware/test_image.py

# what systemd does at its start where it is running
[private]
_emulation:
    test -e /proc/sys/fs/binfmt_misc/qemu-aarch64 || {{ root }} sh -ec \
        'mountpoint -q /proc/sys/fs/binfmt_misc || \
        mount -t binfmt_misc binfmt_misc /proc/sys/fs/binfmt_misc; \
        /usr/lib/systemd/systemd-binfmt'

# 100,000 forged, replayed and mutated messages against the real code
adversary *ARGS:
    TUTTI_MUTATIONS=100000 pytest {{ ARGS }} tests/adversary

# a storm of faults on real parts, as root: `./dev chaos 600`, `./dev chaos 600 SEED`
chaos SECONDS="600" SEED="0":
    {{ root }} env TUTTI_CHAOS_SECONDS={{ SECONDS }} TUTTI_CHAOS_SEED={{ SEED }} \
        pytest -p no:cacheprovider -s tests/chaos

# a strict replica loses its device, round after round, as root: `./dev rounds 200`
rounds ROUNDS="200" SEED="0":
    {{ root }} env TUTTI_ROUNDS={{ ROUNDS }} TUTTI_ROUNDS_SEED={{ SEED }} \
        pytest -p no:cacheprovider -s tests/chaos/test_rounds.py

# takes docs/images anew, of a live fleet of a few shops, as root: two minutes
pictures:
    rm -rf .dev/pictures
    mkdir -p .dev/pictures
    {{ root }} env TUTTI_PICTURES="$PWD/.dev/pictures" \
        pytest -p no:cacheprovider -s tests/integration/test_pictures.py
    cp .dev/pictures/*.png docs/images
    pngquant --force --ext .png --strip --speed 1 128 docs/images/*.png

# one figure of docs/benchmarks.md, measured on this machine; no NAME lists them
bench NAME="" *ARGS:
    {{ root }} python -m tests.bench {{ NAME }} {{ ARGS }}

# wheel, source archive, and Debian packages for amd64 and arm64, in dist/
package *ARGS:
    python -m edge.image.package.build {{ ARGS }}

# edgectl lab: `./dev lab up --nodes 3`
lab *ARGS:
    {{ root }} edgectl lab {{ ARGS }}

# pins the newest versions that pyproject.toml allows: `./dev lock --upgrade`
lock *ARGS: (_compile "requirements.lock" "--all-extras" ARGS)
    # A device gets the same versions, and nothing that only operators or hubs need.
    just _compile firmware-images/common/requirements.lock "--extra node" \
        --constraints requirements.lock

[private]
_compile FILE EXTRAS *ARGS:
    uv pip compile pyproject.toml --output-file {{ FILE }} {{ EXTRAS }} \
        --universal --python-version 3.11 --generate-hashes \
        --no-annotate --no-header --no-emit-index-url --no-emit-find-links \
        --quiet {{ ARGS }}
