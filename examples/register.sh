#!/bin/sh
# Lists a service under KEY for as long as a health check passes:
#
#     examples/register.sh services/web/1 10.0.0.7:80 curl -fsS -m 2 -o /dev/null localhost/health
#
# Others find it with:  kvctl watch --prefix services/web/ --initial
# The key goes TTL seconds after the last good check, and comes back with the next one.
set -u
[ $# -ge 3 ] || { echo "usage: [TTL=10] $0 KEY ADDRESS CHECK..." >&2; exit 2; }
key=$1 address=$2 ttl=${TTL:-10} lease=
shift 2
trap '[ -z "$lease" ] || kvctl -q lease revoke "$lease"; exit 0' INT TERM

# This writes nothing, so watchers hear only of services that come and go.
renew() {
    [ -n "$lease" ] && kvctl -q lease keep-alive "$lease" --once && kvctl get "$key" >/dev/null
}

while :; do
    if "$@" && ! renew; then
        lease=$(kvctl lease grant "$ttl" -o value) &&
            kvctl -q set "$key" "$address" --lease "$lease" || lease=
    fi
    sleep $(((ttl + 4) / 5))
done
