# shellcheck shell=bash
# Functions that run etcdctl and print a transcript: the command, its output and its exit code.
# `normalize` replaces what differs between any two clusters. Runs under go/cmd/cluster.

IFS=, read -ra urls <<<"$CLUSTER_URLS"
mkdir "$CLUSTER_DIR/etcdctl"
cd "$CLUSTER_DIR/etcdctl" || exit
export LC_ALL=C
# etcdctl warns about unknown variables whose names start with ETCDCTL_.
export -n ETCDCTL_BIN

# Commands go to a follower unless they set `on`. Being a single member, it never lags behind
# the previous command.
follower=$(((CLUSTER_LEADER + 1) % 3))
on=${urls[follower]}

etcdctl() {
    timeout 60 "$ETCDCTL_BIN" --endpoints "$on" --dial-timeout 30s --command-timeout 30s "$@"
}

# field NAME: prints the first value of a field in the output of `-w fields`.
field() {
    sed -n "s/^\"$1\" : //p" | sed -n 1p
}

# name_id DECIMAL NAME: makes `normalize` replace an id, in decimal and in hexadecimal.
name_id() {
    printf 's/\\b%s\\b/%s/g; s/\\b0*%x\\b/%s/g\n' "$1" "$2" "$1" "$2" >>ids.sed
}

# Members are named by role, because each cluster elects its own leader.
roles=(LEADER FOLLOWER THIRD)
members=()
member_urls=()
for offset in 0 1 2; do
    index=$(((CLUSTER_LEADER + offset) % 3))
    status=$(on=${urls[index]} etcdctl endpoint status -w fields)
    member=$(field MemberID <<<"$status")
    members+=("$(printf %x "$member")")
    member_urls+=("${urls[index]}")
    name_id "$member" "${roles[offset]}_ID"
    host=${urls[index]#http://}
    printf 's/%s:2379\\b/%s:CLIENT/g; s/(http:..)?%s:[0-9]+/%s:PEER/g; s/\\bs%d\\b/%s/g\n' \
        "${host%:*}" "${roles[offset]}" "${host%:*}" "${roles[offset]}" \
        $((index + 1)) "${roles[offset]}" >>ids.sed
done
name_id "$(field ClusterID <<<"$status")" CLUSTER_ID

# The client's log lines have a time, the address of an object and a local port.
normalize() {
    sed -E -f ids.sed -e 's/("(raft_term|raftTerm|RaftTerm)" ?: ?)[1-9][0-9]*/\1TERM/g' \
        -e 's/"ts":"[^"]*",//; s/0x[0-9a-f]{8,}/ADDRESS/g' \
        -e "s/LocalAddr: '[^']*'/LocalAddr/" -e "${mask:-}" | ${filter:-cat}
}

# report CODE ARGUMENT...: prints the transcript of a command whose output is in out and err.
report() {
    local code=$1
    shift
    echo "\$ etcdctl $*" | mask='' filter='' normalize
    normalize <out
    echo
    filter='' normalize <err | sed 's/^/stderr: /'
    echo "exit code $code"
    # Two systems that both time out would otherwise count as equal.
    [ "$code" != 124 ] && ! grep -q DeadlineExceeded err
}

# run ARGUMENT...: the variable `mask` adds a sed program, and `filter` a command such as sort.
run() {
    local code=0
    etcdctl "$@" >out 2>err || code=$?
    report "$code" "$@"
}

# start NAME ARGUMENT...: runs a command that does not exit by itself.
declare -A pids arguments
start() {
    local name=$1
    shift
    : >"$name.out"
    "$ETCDCTL_BIN" --endpoints "$on" --dial-timeout 30s "$@" >"$name.out" 2>"$name.err" &
    pids[$name]=$!
    arguments[$name]=$*
}
trap 'kill "${pids[@]}" 2>/dev/null || true' EXIT

# eventually COMMAND...: waits until a command succeeds.
eventually() {
    local deadline=$((SECONDS + 60))
    until "$@"; do
        if [ "$SECONDS" -gt "$deadline" ]; then
            echo "error: timed out waiting for: $*" >&2
            exit 1
        fi
        sleep 0.05
    done
}

# printed NAME TEXT: waits until a started command has printed TEXT.
printed() {
    eventually grep -qF -- "$2" "$1.out"
}

# has_keys PREFIX COUNT
has_keys() {
    [ "$(etcdctl get --prefix --count-only -w fields "$1" | field Count)" = "$2" ]
}

# finish NAME: sends SIGTERM to a started command and prints its transcript.
finish() {
    local code=0
    kill "${pids[$1]}"
    wait "${pids[$1]}" || code=$?
    unset "pids[$1]"
    mv "$1.out" out
    mv "$1.err" err
    report "$code" "${arguments[$1]}"
}

revision() {
    etcdctl get none -w fields | field Revision
}

# catch_up: waits until every member has applied all writes.
catch_up() {
    local url
    for url in "${urls[@]}"; do
        on=$url revision >/dev/null
    done
}
