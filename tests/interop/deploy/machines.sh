#!/usr/bin/env bash
# The checks of the suite `package`. It boots the machines kv1, kv2 and kv3, installs the Debian
# package on the first two and the archive on the third, and follows INSTALL.md and BACKUP.md
# in docs/operating.
# shellcheck disable=SC2016 # The machines' shells expand the commands.
set -euo pipefail
# shellcheck source=tests/interop/deploy/boot.sh
. "$(dirname "$0")/boot.sh"

# section HEADING: prints the text of the manual between that heading and the next one.
section() {
    awk -v heading="$1" '
        FNR == 1 || /^##+ / { inside = substr($0, length($1) + 2) == heading; next }
        inside { print }' "$REPOSITORY"/docs/operating/{INSTALL,BACKUP}.md
}

# documented HEADING: prints the first shell block of that section.
documented() {
    local block
    block=$(section "$1" | awk '/^```$/ { inside = 0 } inside { print }
        /^```sh$/ { inside = ++blocks == 1 }')
    # The caller is a command substitution, so the error must be part of the script.
    echo "${block:-"echo 'the manual has no commands under $1' >&2; exit 1"}"
}

# transcript HEADING: prints a script that saves the files of that section and runs its commands, in
# the format of tests/harness/transcript.rs. The machines' host names replace the addresses.
transcript() {
    section "$1" | awk '
        /^<!-- file: / { file = $3 }
        /^```$/ { if (file) print "END"; file = language = ""; next }
        /^```/ { language = substr($0, 4); if (file) print "cat >" file " <<\047END\047"; next }
        language && file { print }
        language == "console" && (sub(/^\$ /, "") || /^  /) { print }' |
        sed -E 's/10\.0\.0\.([0-9]|\$n)/kv\1.internal/g'
}

# Gives the workstation kvctl, and an ssh that runs its command as root on a machine.
set_up_workstation() {
    mkdir "$work/admin" "$work/bin"
    cd "$work/admin"
    ln -s "$KVCTL_BIN" "$work/bin/kvctl"
    {
        echo '#!/usr/bin/env bash'
        declare -p init
        declare -f on
        echo 'on "${1//[!0-9]/}" "sudo() { \"\$@\"; }; ${*:2}"'
    } >"$work/bin/ssh"
    chmod +x "$work/bin/ssh"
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
    set_up_workstation
    PATH=$work/bin:$PATH KVCTL_TIMEOUT=60s bash -euo pipefail -c "$(transcript "Deploy a cluster")"
    for n in 1 2 3; do
        on $n 'grep -x "cluster_exists = true" /etc/kvctl/cluster.toml
            test ! -e /etc/kvctl/certs/ca.key -a ! -e /etc/kvctl/certs/root.key'
    done
    admin set ana 4
    # The restrictions of the unit must not hide the process metrics.
    curl -fsS --cacert certs/ca.crt --cert certs/root.crt --key certs/root.key \
        https://kv1.internal:2379/metrics | grep '^process_resident_memory_bytes [1-9]'
    admin user add root --no-password
    admin user grant-role root root
    admin auth enable
}

# admin ARGUMENT...: runs kvctl on the administrator's workstation.
admin() {
    "$KVCTL_BIN" --config "$work/admin/kv.toml" --timeout 60s "$@"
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
    admin cert issue --client backup
    admin user add backup --no-password
    admin user grant-role backup root
    for n in 1 3; do
        tar -c certs/backup.* | on $n 'tar -x -C /tmp'
        on $n "cd /tmp; $(documented "Scheduled backups")"
        on $n 'kvctl snapshot show /var/backups/kvctl/*.snapshot | grep ana'
    done
    on 1 "cd /tmp; $(documented "Back up continuously")"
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
