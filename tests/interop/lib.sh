# shellcheck shell=bash
# Install functions shared by the suites. Source this file; see README.md.
#
# Each function prints its progress on stderr. Installs are pinned to a version, cached in
# INTEROP_CACHE, and locked so that concurrent runs can share the cache.

INTEROP_DIR=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
export INTEROP_DIR
export INTEROP_CACHE=${INTEROP_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/kvctl-interop}
ETCD_VERSION=3.7.5

# die MESSAGE [HINT]
die() {
    echo "error: $1" >&2
    if [ $# -gt 1 ]; then echo "hint: $2" >&2; fi
    exit 1
}

# require PROGRAM HINT: exits unless PROGRAM is on the PATH.
require() {
    command -v "$1" >/dev/null || die "$1 is not installed" "$2"
}

# cached NAME COMMAND...: prints the directory $INTEROP_CACHE/NAME. Unless an earlier call
# completed, COMMAND first runs in that directory, emptied, with `set -e`. NAME must contain
# everything that determines the result, such as the version.
cached() {
    local name=$1 dir=$INTEROP_CACHE/$1
    shift
    mkdir -p "$INTEROP_CACHE"
    (
        flock 9
        [ ! -e "$dir/.complete" ] || exit 0
        echo "installing $name"
        rm -rf "$dir" && mkdir "$dir" && cd "$dir" || exit
        # A new shell is needed because bash ignores `set -e` below a condition.
        bash -euo pipefail -c "$(declare -f); \"\$@\"" install "$@" 9>&- && touch .complete
    ) 9>"$dir.lock" >&2 || die "could not install $name"
    echo "$dir"
}

# digest: prints a short hash of stdin, for the NAME of `cached`.
digest() {
    sha256sum | cut -c1-12
}

require_go() {
    require go "install Go 1.27 or later"
}

# build_go_module MODULE VERSION PROGRAM: builds the root package of MODULE.
build_go_module() {
    require_go
    go mod init scratch
    go get "$1@$2"
    go build -o "$3" "$1"
}

# install_etcd etcd|etcdctl|etcdutl [VERSION]: prints the path of that program.
install_etcd() {
    local module=$1 version=${2:-$ETCD_VERSION} dir
    if [ "$1" = etcd ]; then module=server; fi
    dir=$(cached "$1-$version" \
        build_go_module "go.etcd.io/etcd/$module/v3" "v$version" "$1") || return
    echo "$dir/$1"
}

# etcd_3_4: prints the path of etcd 3.4, which cannot be built as a Go module.
etcd_3_4() {
    local program=${OLD_ETCD_BIN:-/usr/bin/etcd}
    [[ $("$program" --version 2>&1) == "etcd Version: 3.4."* ]] ||
        die "$program is not etcd 3.4" "install etcd-server from Debian 12, or set OLD_ETCD_BIN"
    echo "$program"
}

# all_etcds: prints a program of each release that kvctl takes over, separated by commas.
all_etcds() {
    local programs version
    programs=$(etcd_3_4) || return
    for version in 3.5.36 3.6.17; do programs+=,$(install_etcd etcd "$version") || return; done
    echo "$programs,$ETCD_BIN"
}

build_venv() {
    require python3 "install Python 3.15 with its venv module"
    python3 -m venv .
    bin/pip install --quiet --disable-pip-version-check "$@"
}

# install_venv NAME PACKAGE==VERSION...: prints the directory of a Python virtual environment.
install_venv() {
    local name=$1
    shift
    cached "venv-$name-$(echo "$*" | digest)" build_venv "$@"
}

# go_command NAME: builds go/cmd/NAME and prints the path of the program. Each checkout has its
# own output directory; Go's build cache makes later calls fast.
go_command() {
    local program
    program=$INTEROP_CACHE/bin-$(echo "$INTEROP_DIR" | digest)/$1
    require_go
    mkdir -p "$(dirname "$program")"
    flock "$program.lock" go -C "$INTEROP_DIR/go" build -o "$program" "./cmd/$1" >&2 || return
    echo "$program"
}

# network_namespace ARRAY [UNSHARE_OPTION...]: appends to ARRAY the words that run a command in a
# new network namespace, which has only the loopback interface.
network_namespace() {
    local -n words=$1
    shift
    require ip "install iproute2"
    require unshare "install util-linux"
    words+=(unshare --net "$@")
    if [ "$(id -u)" -ne 0 ]; then words+=(--map-root-user); fi
    words+=(sh -c 'ip link set lo up && exec "$@"' sh)
    "${words[@]}" true ||
        die "could not create a network namespace" "run as root, or enable user namespaces"
}

# targets: prints the systems selected by INTEROP_TARGET, the control first.
targets() {
    case ${INTEROP_TARGET:-kvctl} in
    both) echo etcd kvctl ;;
    *) echo "${INTEROP_TARGET:-kvctl}" ;;
    esac
}

# summary TEXT: adds TEXT, such as test counts, to the suite's line in the summary of `run`.
summary() {
    echo "$*" | tee -a "${INTEROP_SUMMARY:-/dev/null}"
}
