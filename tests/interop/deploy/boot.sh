# shellcheck shell=bash
# Boots the machines kv1, kv2 and kv3 with systemd. A script that `with_machines` runs sources this
# file first. The machines see the directory $work/dist at /mnt.

# shellcheck source=tests/interop/deploy/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
work=$1 debian=$2 hierarchy=$3 cgroup=$4
declare -A init

# eventually COMMAND...: retries COMMAND for two minutes.
eventually() {
    local deadline=$((SECONDS + 120))
    until "$@" >"$work/attempt.log" 2>&1; do
        [ $SECONDS -lt $deadline ] || die "timed out: $*: $(cat "$work/attempt.log")"
        sleep 0.3
    done
}

# on NUMBER SCRIPT: runs SCRIPT as root on a machine.
on() {
    env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin KVCTL_CONFIG=/etc/kvctl/cluster.toml \
        KVCTL_TIMEOUT=60s nsenter --all --target "${init[$1]}" bash -euo pipefail -c "
            trap 'echo \"kv$1: failed: \$BASH_COMMAND\" >&2' ERR; $2"
}

# boot NUMBER: starts a machine on an overlay of the Debian system.
boot() {
    local dir=$work/kv$1 nspawn
    mkdir -p "$dir"/{files,overlay,tree} "/sys/fs/cgroup$cgroup/kv$1"
    mount -t overlay -o "lowerdir=$debian,upperdir=$dir/files,workdir=$dir/overlay" none "$dir/tree"
    printf '192.0.2.%d kv%d.internal\n' 1 1 2 2 3 3 >"$dir/tree/etc/hosts"
    "$INTEROP_DIR/deploy/add-host.sh" "kv$1" "$1"
    (
        echo 0 >"/sys/fs/cgroup$cgroup/kv$1/cgroup.procs"
        exec systemd-nspawn --boot --directory "$dir/tree" --machine "kv$1" --register no \
            --keep-unit --network-namespace-path "/run/netns/kv$1" --link-journal no \
            --resolv-conf off --bind-ro "$work/dist:/mnt" --console read-only
    ) >"$dir/console.log" 2>&1 &
    nspawn=$!
    eventually pgrep --parent "$nspawn" --exact systemd
    init[$1]=$(<"$work/attempt.log")
    eventually on "$1" 'systemctl is-active multi-user.target'
}

mount --bind "$hierarchy" /sys/fs/cgroup
printf '192.0.2.%d kv%d.internal\n' 1 1 2 2 3 3 >"$work/hosts"
mount --bind "$work/hosts" /etc/hosts
for n in 1 2 3; do boot $n; done
