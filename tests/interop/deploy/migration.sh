#!/usr/bin/env bash
# The checks of the suite `migration-systemd`. The machines run the program and the unit of Debian's
# package etcd-server, which is configured with ETCD_* variables and runs as the user etcd.
# shellcheck disable=SC2016 # The machines' shells expand the commands.
set -euo pipefail
# shellcheck source=tests/interop/deploy/boot.sh
. "$(dirname "$0")/boot.sh"

peers=kv1=http://192.0.2.1:2380,kv2=http://192.0.2.2:2380,kv3=http://192.0.2.3:2380
endpoints=http://192.0.2.1:2379,http://192.0.2.2:2379,http://192.0.2.3:2379

etcdctl() { env -u ETCDCTL_BIN "$ETCDCTL_BIN" "$@"; }
client() { etcdctl --endpoints "$endpoints" --command-timeout 60s "$@"; }

# follow NUMBER STEP: runs a command block of the manual on a machine.
follow() {
    local block
    block=$(sed -n "/^<!-- step: $2 -->/,/^\`\`\`$/p" "$REPOSITORY/docs/operating/MIGRATION.md" |
        sed '1,2d; $d')
    on "$1" "data=/var/lib/etcd/default name=kv$1 url=http://192.0.2.$1:2380 peers=$peers
        cd /mnt; ${block:?the manual has no step $2}" >>"$work/manual.log" 2>&1
}

start_etcd() {
    local n
    for n in 1 2 3; do
        on $n 'dpkg-deb --fsys-tarfile /mnt/etcd-server.deb | tar -x -C / --keep-directory-symlink
            install /mnt/kvctl /mnt/etcdutl /usr/bin/
            useradd --system --user-group etcd
            install -d -o etcd -g etcd -m 700 /var/lib/etcd
            cat >/etc/default/etcd
            systemctl daemon-reload
            systemctl start --no-block etcd' <<END
ETCD_INITIAL_CLUSTER=$peers
ETCD_INITIAL_CLUSTER_STATE=new
ETCD_INITIAL_CLUSTER_TOKEN=production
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

use_etcd() {
    on "$1" 'rm /etc/systemd/system/etcd.service.d/kvctl.conf; systemctl daemon-reload'
}

return_from_minority() {
    follow 1 systemd
    eventually etcdctl --endpoints "${endpoints%%,*}" endpoint health
    use_etcd 1
    on 1 'systemctl restart etcd'
    expect etcd
}

migrate() {
    local n
    for n in 1 2 3; do follow $n check; done
    for n in 1 2 3; do follow $n systemd; done
    expect kvctl
}

restart_all() {
    local n
    for n in 1 2 3; do on $n 'systemctl stop etcd'; done
    for n in 1 2 3; do on $n 'systemctl start --no-block etcd'; done
    expect kvctl
}

return_to_etcd() {
    local n
    client put ana 5
    keys >"$work/keys"
    etcdctl --endpoints "${endpoints%%,*}" snapshot save "$work/dist/back.db"
    for n in 1 2 3; do on $n 'systemctl stop etcd' && use_etcd $n && follow $n restore; done
    for n in 1 2 3; do on $n 'systemctl start --no-block etcd'; done
    expect etcd
}

cd "$work"
for check in start_etcd return_from_minority migrate restart_all return_to_etcd; do
    echo "-- $check"
    $check
done
