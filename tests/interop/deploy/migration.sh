#!/usr/bin/env bash
# The checks of the suite `migration-systemd`. The machines run the program and the unit of Debian's
# package etcd-server, which is configured with ETCD_* variables and runs as the user etcd.
# shellcheck disable=SC2016 # The machines' shells expand the commands.
set -euo pipefail
# shellcheck source=tests/interop/deploy/boot.sh
. "$(dirname "$0")/boot.sh"

# These replace the manual's block of settings.
# shellcheck disable=SC2034
first=kv1 others="kv2 kv3" data=/var/lib/etcd/default token=production
peers=kv1=http://192.0.2.1:2380,kv2=http://192.0.2.2:2380,kv3=http://192.0.2.3:2380
endpoints=http://192.0.2.1:2379,http://192.0.2.2:2379,http://192.0.2.3:2379

ssh() { on "${1#kv}" "${*:2}"; }
kvctl() { "$KVCTL_BIN" "$@"; }
etcdctl() { env -u ETCDCTL_BIN "$ETCDCTL_BIN" "$@"; }
client() { etcdctl --endpoints "$endpoints" --command-timeout 60s "$@"; }

# follow STEP...: runs command blocks of the manual.
follow() {
    local step block
    for step; do
        block=$(sed -n "/^<!-- step: $step -->/,/^\`\`\`$/p" "$REPOSITORY/docs/MIGRATION.md" |
            sed '1,2d; $d')
        eval "${block:?the manual has no step $step}" >>"$work/manual.log" 2>&1
    done
}

start_etcd() {
    local n
    for n in 1 2 3; do
        on $n 'dpkg-deb --fsys-tarfile /mnt/etcd-server.deb | tar -x -C / --keep-directory-symlink
            install /mnt/kvctl /usr/bin/
            useradd --system --user-group etcd
            install -d -o etcd -g etcd -m 700 /var/lib/etcd
            cat >/etc/default/etcd
            systemctl daemon-reload
            systemctl start --no-block etcd' <<END
ETCD_INITIAL_CLUSTER=$peers
ETCD_INITIAL_CLUSTER_STATE=new
ETCD_INITIAL_CLUSTER_TOKEN=$token
ETCD_INITIAL_ADVERTISE_PEER_URLS=http://192.0.2.$n:2380
ETCD_LISTEN_PEER_URLS=http://192.0.2.$n:2380
ETCD_ADVERTISE_CLIENT_URLS=http://192.0.2.$n:2379
ETCD_LISTEN_CLIENT_URLS=http://192.0.2.$n:2379,http://127.0.0.1:2379
END
    done
    eventually client endpoint health
    client put ana 3
    client put ana 4
    client put held yes --lease "$(client lease grant 3600 | cut -d ' ' -f 2)"
    keys >"$work/keys"
}

keys() { client get --prefix '' -w json | jq .kvs; }

# expect PROGRAM: checks that each unit is active with that program, and that no key has changed.
expect() {
    local n
    for n in 1 2 3; do
        eventually on $n "systemctl is-active etcd
            process=/proc/\$(systemctl show --value --property MainPID etcd)
            cmp \$process/exe /usr/bin/$1
            test \$(stat -c %U \$process) = etcd"
    done
    eventually client endpoint health
    keys | diff "$work/keys" -
}

migrate() {
    follow systemd check stop-followers snapshot switch restore start
    expect kvctl
}

restart_all() {
    local n
    for n in 1 2 3; do on $n 'systemctl stop etcd'; done
    for n in 1 2 3; do on $n 'systemctl start --no-block etcd'; done
    expect kvctl
}

return_to_etcd() {
    follow stop-kvctl old-directories
    expect etcd
}

cd "$work"
for check in start_etcd migrate restart_all return_to_etcd; do
    echo "-- $check"
    $check
done
