#!/bin/sh
# Runs a daily job on only one of the machines whose cron starts it:
#
#     0 3 * * *  KVCTL_ENDPOINTS=kv1:10000,kv2:10000 nightly.sh report /usr/local/bin/report
#
# A lock is not enough. It prevents concurrent runs, but it is released when the first job exits,
# so a machine that waited or whose clock is behind would run the job again. Instead, the first
# machine claims the date with a key that outlives that day and then expires.
#
# The job runs at most once: if the machine fails during the job, no other machine takes over.
# All machines must use the same time zone, and each job needs its own NAME. If you put the kvctl
# command directly in a crontab, escape % as \%.
set -u
[ $# -ge 2 ] || { echo "usage: $0 NAME COMMAND..." >&2; exit 2; }
name=$1
shift

error=$(kvctl set --if-absent --ttl 2d -- "cron/$name/$(date +%F)" "$(uname -n)" 2>&1) && exec "$@"
code=$?
[ $code = 5 ] && exit 0 # Another machine claimed this date.
echo "the job was not started: $error" >&2
exit $code
