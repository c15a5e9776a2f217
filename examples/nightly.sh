#!/bin/sh
# Runs a job on only one of the machines whose cron starts it:
#
#     0 3 * * *  KVCTL_ENDPOINTS=kv1:10000,kv2:10000 nightly.sh report /usr/local/bin/report
#
# A lock alone is not enough. It keeps two jobs from running at the same time, but is free again
# when the first has ended: a machine that has waited, or whose clock is late, runs the job again.
# So the first machine claims the day with a key, which outlasts the job and then expires.
#
# That is at most once: if the machine dies during the job, no other takes over. All machines need
# the same time zone, and a second job another NAME. In a crontab itself, % is written \%.
set -u
[ $# -ge 2 ] || { echo "usage: $0 NAME COMMAND..." >&2; exit 2; }
name=$1
shift

error=$(kvctl set "cron/$name/$(date +%F)" "$(uname -n)" --if-absent --ttl 20h 2>&1) && exec "$@"
code=$?
[ $code = 5 ] && exit 0 # Another machine has the day.
echo "the job was not started: $error" >&2
exit $code
