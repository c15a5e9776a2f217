#!/usr/bin/env bash
# The checks of the suite `arm64`. The working directory has the unpacked archives.
set -euo pipefail
unset "${!KVCTL_@}"
export KVCTL_TIMEOUT=120s
x86=(x86_64/bin/kvctl) arm=(qemu-aarch64 aarch64/bin/kvctl)
declare -A pids

# start ID PROGRAM...
start() {
    "${@:2}" serve --id "$1" 2>>"$1.log" &
    pids[$1]=$!
}

lead() {
    [[ $("${x86[@]}" leader show) == "$1 "* ]] || "${x86[@]}" leader transfer "$1"
}

stop_all() {
    local pid
    kill "${pids[@]}"
    for pid in "${pids[@]}"; do wait "$pid"; done
    pids=()
}

# Writes values that are inline, compressed and uncompressed, and enough of them for value files.
write() {
    local n
    for n in {1..12}; do
        "${@:2}" set "$1/small/$n" "$n"
        seq "$n" 40000 | "${@:2}" set "$1/text/$n" -
        head -c 300000 /dev/urandom | "${@:2}" set "$1/random/$n" -
    done >/dev/null
}

# Each member must lead, and then serve the same data to the client of the other architecture.
compare_members() {
    local id
    "${x86[@]}" health --wait
    "${arm[@]}" export >expected
    [ "$(wc -l <expected)" -ge "$1" ]
    for id in s1 s2 s3; do
        lead "$id"
        "${x86[@]}" export | cmp - expected
    done
}

{
    echo 'cluster = "mixed"'
    for n in 1 2 3; do printf '[[server]]\nid = "s%d"\naddr = "localhost:1000%d"\n' $n $n; done
    # Emulation is slow.
    printf '[raft]\nheartbeat = "200ms"\nelection = "4s..8s"\nsnapshot_every = "1MiB"\n'
} >kv.toml
"${arm[@]}" cert init >>kv.toml

echo "-- a mixed cluster"
start s1 "${arm[@]}"
start s2 "${x86[@]}"
start s3 "${x86[@]}"
"${x86[@]}" health --wait
write first "${x86[@]}"
lead s1
write second "${arm[@]}"
compare_members 72
cp expected before
stop_all

echo "-- the directories change their architectures"
for id in s1 s2; do find "data/$id" -name '*.data' | grep -q .; done
"${x86[@]}" wal verify --id s1
"${arm[@]}" wal verify --id s2
start s1 "${x86[@]}"
start s2 "${arm[@]}"
start s3 "${arm[@]}"
compare_members 72
cmp before expected
write third "${x86[@]}"
compare_members 108

echo "-- snapshots"
"${arm[@]}" snapshot save arm.snapshot
"${x86[@]}" snapshot save x86.snapshot
cmp <("${x86[@]}" snapshot show arm.snapshot) <("${arm[@]}" snapshot show x86.snapshot)
stop_all
