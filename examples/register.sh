#!/bin/sh
# Registers a service under KEY while a health check passes:
#
#     examples/register.sh services/web/1 10.0.0.7:80 curl -fsS -m 2 -o /dev/null localhost/health
#
# Clients discover it with:  kvctl watch --prefix services/web/ --initial
# The key expires TTL seconds after the last successful check. The next successful check creates
# it again.
set -u
[ $# -ge 3 ] || { echo "usage: [TTL=10] $0 KEY ADDRESS CHECK..." >&2; exit 2; }
key=$1 address=$2 ttl=${TTL:-10} lease=
shift 2
trap '[ -z "$lease" ] || kvctl -q lease revoke "$lease"; exit 0' INT TERM

# Renewing does not write the key, so watchers see only registrations and removals.
renew() {
    [ -n "$lease" ] && kvctl -q lease keep-alive "$lease" --once && kvctl get "$key" >/dev/null
}

while :; do
    if "$@" && ! renew; then
        lease=$(kvctl lease grant "$ttl" -o value) &&
            kvctl -q set --lease "$lease" --literal -- "$key" "$address" || lease=
    fi
    sleep $(((ttl + 4) / 5))
done
