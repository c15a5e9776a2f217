#!/usr/bin/env bash
# Runs TEST_PROGRAM, Vitess's tests, with SERVER_LINKS/INTEROP_TARGET/etcd as the server.
# go/cmd/storagetests calls this script with the flags of a Go test program.
set -euo pipefail
# shellcheck source=tests/interop/lib.sh
. "$(dirname "$0")/../lib.sh"

# The tests use fixed ports, and leave their servers running after a panic. Each process has its own
# namespaces, so that a server of the control can never respond in place of kvctl.
isolate=(setpriv --pdeathsig KILL)
network_namespace isolate --mount --pid --kill-child
# Vitess sends its events to syslog if one of these sockets exists.
for socket in /dev/log /var/run/syslog /var/run/log; do
    # shellcheck disable=SC2016 # The inner shell expands the variables.
    [ ! -S "$socket" ] || isolate+=(sh -c 'mount --bind /dev/null "$0" && exec "$@"' "$socket")
done
PATH=$SERVER_LINKS/${INTEROP_TARGET:-kvctl}:$PATH exec "${isolate[@]}" "$TEST_PROGRAM" "$@"
