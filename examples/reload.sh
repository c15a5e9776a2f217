#!/bin/sh
# Keeps FILE in sync with the value of KEY, and runs a command after each change:
#
#     examples/reload.sh nginx/conf /etc/nginx/nginx.conf nginx -s reload
#
# It uses the same configuration as kvctl. If the key is deleted, the file is kept.
set -eu
[ $# -ge 3 ] || { echo "usage: $0 KEY FILE COMMAND..." >&2; exit 2; }
key=$1
shift
# shellcheck disable=SC2016 # The inner shell expands the variables.
exec kvctl watch "$key" --initial --only put -- sh -c '
    file=$1
    shift
    [ ! -e "$file" ] || cp -p "$file" "$file.new" || exit # Preserve the owner and permissions.
    until kvctl get "$KVCTL_KEY" -o value >"$file.new"; do
        case $? in
        3 | 7 | 124) sleep 1 ;;   # The cluster is temporarily unavailable.
        4) exec rm "$file.new" ;; # The key was deleted in the meantime.
        *) exit 1 ;;
        esac
    done
    mv "$file.new" "$file" && exec "$@"' reload "$@"
