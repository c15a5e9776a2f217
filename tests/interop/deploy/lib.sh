# shellcheck shell=bash
# Functions shared by the suites that deploy kvctl on a minimal Debian system, in namespaces.

# shellcheck source=tests/interop/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"
REPOSITORY=$(realpath "$INTEROP_DIR/../..")
export REPOSITORY

require_root() {
    [ "$(id -u)" = 0 ] || die "this suite creates namespaces, which needs root" "run it with sudo"
    require ip "install iproute2"
}

build_debian() {
    require debootstrap "install the package debootstrap"
    unshare --mount debootstrap --variant=minbase --include=systemd,dbus "$1" root
    rm -f root/var/cache/apt/archives/*.deb root/etc/{machine-id,hostname,resolv.conf}
    touch root/etc/machine-id
}

# install_debian: prints the root directory of the system. Its C library must be at least as new as
# the one that kvctl was built with, so the default is the release of this machine.
install_debian() {
    local release dir
    release=${DEBIAN_RELEASE:-$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)}
    dir=$(cached "debian-$release" build_debian "$release") || return
    echo "$dir/root"
}

# isolated COMMAND...: runs COMMAND in new mount, network and PID namespaces, so that its mounts and
# processes end with it. Its network has a loopback interface, the bridge br0, and no route out.
isolated() {
    # shellcheck disable=SC2016 # The inner shell expands the arguments.
    no_proxy='*' unshare --mount --net --pid --fork --kill-child --mount-proc bash -ec '
        trap "exit 130" INT TERM
        mount -t tmpfs tmpfs /run
        ip link set lo up
        ip link add br0 up type bridge
        ip address add 192.0.2.254/24 dev br0
        "$@" &
        wait $!' isolated "$@"
}

# with_machines WORK COMMAND...: runs a script that sources boot.sh, in namespaces of its own.
with_machines() {
    local debian
    require systemd-nspawn "install the package systemd-container"
    debian=$(install_debian)
    # The machines' systemd needs a control group of its own.
    hierarchy=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET) ||
        die "cgroup v2 is not mounted"
    cgroup=$(sed -n 's/^0:://p' /proc/self/cgroup)/${1##*/}
    mkdir "$hierarchy$cgroup"
    trap 'find "$hierarchy$cgroup" -depth -type d -delete' EXIT
    isolated "${@:2}" "$1" "$debian" "$hierarchy" "$cgroup" ||
        die "a check failed" "see the files of the machines, such as var/log/journal, in $1"
}

# install_conda ARGUMENT...: installs packages of conda-forge into the directory `env`.
install_conda() {
    require micromamba "install micromamba (https://mamba.readthedocs.io)"
    micromamba create --yes --quiet --prefix "$PWD/env" --override-channels \
        --channel conda-forge "$@"
}

# build_packages OPTION...: runs packaging/build for static programs.
build_packages() {
    KVCTL_BIN='' "$REPOSITORY/packaging/build" "$@"
}

# unpack ARCHIVE DIRECTORY
unpack() {
    mkdir "$2" && tar -xf "$1" -C "$2" --strip-components=1
}
