#!/usr/bin/env bash
# The checks of the suite `package`. It boots the machines kv1, kv2 and kv3, installs the Debian
# package on the first two and the archive on the third, and follows docs/operating/INSTALL.md.
# shellcheck disable=SC2016 # The machines' shells expand the commands.
set -euo pipefail
# shellcheck source=tests/interop/deploy/boot.sh
. "$(dirname "$0")/boot.sh"

# documented HEADING: prints the first shell block under that heading of the manual.
documented() {
    awk -v heading="## $1" '$0 == heading { found = 1 } found && /^```$/ { if (block) exit }
        block { print } found && /^```sh$/ { block = 1 }' "$REPOSITORY/docs/operating/INSTALL.md"
}

install_kvctl() {
    local n
    for n in 1 2; do on $n "cd /mnt; $(documented "Debian package")"; done
    on 3 "cd /mnt; $(documented "Release archive")"
    for n in 1 2 3; do
        on $n 'test "$(systemctl is-active kvctl)" = inactive
            test "$(systemctl is-enabled kvctl)" = disabled
            kvctl config check /etc/kvctl/cluster.toml
            test -z "$(systemd-analyze verify --man=no kvctl.service kvctl-backup.timer 2>&1)"'
    done
    on 1 'zgrep -q "^\.TH" /usr/share/man/man1/kvctl-serve.1.gz
        . /usr/share/bash-completion/completions/kvctl
        complete -p kvctl >/dev/null
        dpkg --verify kvctl'
}

sample_configuration_runs_one_server() {
    on 1 'systemctl start kvctl
        kvctl set ana 4
        systemctl stop kvctl
        rm -r /var/lib/kvctl/s1'
}

start_cluster() {
    local n
    mkdir "$work/admin"
    cd "$work/admin"
    sed -n '/^```toml$/,/^```$/{/^```$/q; /^```/!p}' \
        "$REPOSITORY/docs/operating/INSTALL.md" >cluster.toml
    "$KVCTL_BIN" --config cluster.toml cert init >/dev/null
    "$KVCTL_BIN" --config cluster.toml cert issue --client backup
    for n in 1 2 3; do
        tar -c cluster.toml certs/ca.crt certs/s$n.* | on $n 'tar -x -C /tmp'
        on $n "cd /tmp; $(documented systemd | sed "s/\bs1\b/s$n/g")"
    done
    admin health --wait
    admin set ana 4
    # The restrictions of the unit must not hide the process metrics.
    curl -fsS http://kv1.internal:2381/metrics | grep '^process_resident_memory_bytes [1-9]'
    admin user add root --no-password
    admin user grant-role root root
    admin auth enable
}

# admin ARGUMENT...: runs kvctl on the administrator's workstation.
admin() {
    "$KVCTL_BIN" --config "$work/admin/cluster.toml" --timeout 60s "$@"
}

pid_of_server() {
    on "$1" 'systemctl show --value --property MainPID kvctl'
}

systemd_supervises_the_server() {
    local pid
    pid=$(pid_of_server 2)
    on 2 "test \$(stat -c %U /proc/$pid) = kvctl
        grep -q '^Seccomp:.2' /proc/$pid/status
        systemctl reload kvctl"
    eventually on 2 'journalctl --unit kvctl | grep SIGHUP'
    on 2 "kill -KILL $pid"
    eventually on 2 'test "$(systemctl show --value --property NRestarts kvctl)" = 1'
    admin health --wait
}

backups_are_verified_and_rotated() {
    local n
    admin user add backup --no-password
    admin user grant-role backup root
    for n in 1 3; do
        tar -c certs/backup.* | on $n 'tar -x -C /tmp'
        on $n "cd /tmp; $(documented "Scheduled backups")"
        on $n 'kvctl snapshot show /var/backups/kvctl/*.snapshot | grep ana'
    done
    on 1 "cd /tmp; $(documented "Continuous backup")"
    eventually on 1 'kvctl backup extract /var/backups/kvctl-archive - | kvctl snapshot show - |
        grep ana'
    on 1 'systemctl disable --now kvctl-archive
        test "$(systemctl show -P ExecMainStatus kvctl-archive)" = 0'
    # The timer starts the service. Old backups are deleted, and other files are not.
    on 1 'cd /var/backups/kvctl
        first=$(ls kvctl-*.snapshot)
        touch kvctl-2001010{1,2}T000000Z-"${first##*-}" manual.snapshot
        echo KVCTL_BACKUP_KEEP=3 >>/etc/default/kvctl-backup
        mkdir /run/systemd/system/kvctl-backup.timer.d
        printf "[Timer]\nOnActiveSec=2\nAccuracySec=1ms\nRandomizedDelaySec=0\n" \
            >/run/systemd/system/kvctl-backup.timer.d/soon.conf
        systemctl daemon-reload
        systemctl restart kvctl-backup.timer'
    eventually on 1 'test ! -e /var/backups/kvctl/kvctl-20010101T000000Z-*.snapshot'
    on 1 'cd /var/backups/kvctl
        ls kvctl-20010102T000000Z-*.snapshot manual.snapshot
        test "$(ls | wc -l)" = 4'
    # A backup that fails deletes nothing.
    admin user revoke-role backup root
    eventually on 1 'test "$(systemctl is-active kvctl-backup)" = inactive'
    on 1 'echo KVCTL_BACKUP_KEEP=1 >>/etc/default/kvctl-backup
        if systemctl start kvctl-backup 2>/dev/null; then exit 1; fi
        test "$(ls /var/backups/kvctl | wc -l)" = 4'
}

upgrade_keeps_the_server_and_its_configuration() {
    local pid
    pid=$(pid_of_server 2)
    on 2 'dpkg -i /mnt/*.deb | grep "one at a time"; grep KVCTL_ID=s2 /etc/default/kvctl'
    [ "$(pid_of_server 2)" = "$pid" ] || die "the upgrade restarted the server"
    on 2 'systemctl restart kvctl'
    admin health --wait
}

purge_keeps_the_data() {
    on 1 'cp /etc/kvctl/cluster.toml /tmp/
        dpkg --purge kvctl
        test "$(systemctl is-active kvctl)" = inactive
        test ! -e /usr/bin/kvctl -a ! -e /etc/default/kvctl
        test -z "$(find /etc/systemd -name "kvctl*")"
        test "$(ls /var/backups/kvctl | wc -l)" = 4'
    admin set after purge
    # The server rejoins as the same member, which it could not do without its data.
    on 1 'dpkg -i /mnt/*.deb; cp /tmp/cluster.toml /etc/kvctl/; systemctl start kvctl'
    admin health --wait
    [ "$(admin --endpoints kv1.internal:10000 get ana)" = 4 ] || die "a key was lost"
}

for check in install_kvctl sample_configuration_runs_one_server start_cluster \
    systemd_supervises_the_server backups_are_verified_and_rotated \
    upgrade_keeps_the_server_and_its_configuration purge_keeps_the_data; do
    echo "-- $check"
    $check
done
