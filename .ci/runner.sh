# shellcheck shell=bash
# Runs stages, and reports the result, the time and the counts of each. `stages.sh` provides the
# function `stage NAME` and `STAGE_SECONDS`, and `supervise.py` enforces the limits.

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}
LOGS=$CARGO_TARGET_DIR/ci/logs
# The exit code of a stage that cannot run on this machine.
SKIPPED=77
# The exit code of `supervise.py` if the run has ended before the stage.
INTERRUPTED=130
# The exit code of the release tier if no stage has failed, but some are not current.
INCOMPLETE=3

# shellcheck source=.ci/results.sh
. .ci/results.sh

# die MESSAGE HINT
die() {
    printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
    exit 1
}

# skip REASON: ends a stage, which is then reported as skipped and not as passed.
skip() {
    echo "$1"
    exit "$SKIPPED"
}

clean_up() {
    local job
    for job in $(jobs -p); do kill -- "-$job" 2>/dev/null || true; done
    exec {lock}<&-
    flock --wait 90 "$results" true || true
    rm -f "$results" "$scheduled"
}

begin_run() {
    python3 -c 'import sys; sys.exit(sys.version_info < (3, 15))' ||
        die "the stages need Python 3.15 or later" "install it from https://www.python.org"
    git rev-parse HEAD >/dev/null || die "the stages need a git checkout" "use git clone"
    niceness=0
    mkdir -p "$LOGS"
    results=$(mktemp) scheduled=$(mktemp)
    # Every supervisor inherits this lock, so that `clean_up` can wait for all of them.
    exec {lock}<"$results"
    flock "$lock"
    # The stages that must be current at the end of this run.
    required=()
    # Each group of stages is a process group. When it is killed, its supervisor ends the stage.
    set -m
    trap clean_up EXIT
    trap 'exit 130' INT TERM HUP
}

# counts LOG: prints what a stage has checked, from the summaries of the programs that it ran.
counts() {
    awk '
        /^test result: / { tests += $4; failed += $6; ignored += $8 }
        /^ℹ pass / { tests += $3 }
        /^ℹ fail / { failed += $3 }
        /^ℹ skipped / { ignored += $3 }
        /^seeds +[0-9]+$/ { seeds += $2 }
        /^Done [0-9]+ runs/ { add($2 " inputs") }
        /^PASS +[a-z0-9-]+ +[0-9]+ s  / { sub(/^PASS +[a-z0-9-]+ +[0-9]+ s +/, ""); add($0) }
        /^count: / { add(substr($0, 8)) }
        function add(text) { if (text != "") line = line (line == "" ? "" : "; ") text }
        END {
            if (tests + failed) add(tests " tests passed, " failed + 0 " failed, " ignored + 0 " ignored")
            if (seeds) add(seeds " seeds")
            print line
        }' "$1"
}

# failed_tests LOG: prints the name of each failed Rust test, and the start of its panic message.
failed_tests() {
    awk '
        /^---- .* ----$/ { print $2; failed = 1; panicked = 0; left = ($3 == "----") * 6; next }
        /^(failures:|test result: )/ { failed = 0 }
        failed && !panicked && / panicked at / { sub(/.* panicked at /, "at "); panicked = 1; left = 6 }
        failed && NF && left-- > 0 { print "    " substr($0, 1, 300) }' "$1"
}

# first_failure LOG: prints the first failed test for the summary, which a CI service shows even if
# it shortens the output.
first_failure() {
    failed_tests "$1" | awk 'NR <= 3 { sub(/^ +/, ""); printf "%s%s", NR == 1 ? "; " : " ", $0 }'
}

# excerpt LOG: prints a few lines that say why a stage has failed.
excerpt() {
    local tests
    tests=$(failed_tests "$1" | sed -n 1,28p)
    if [ -n "$tests" ]; then echo "$tests"; else tail -n 10 "$1" | cut -c 1-300; fi
}

# run_stage NAME: runs a stage and records its result. Its output is shown only if it fails.
run_stage() {
    local name=$1 log=$LOGS/$1.log start=$SECONDS code=0 recorded='' files report result note
    files=$(files_hash)
    # If the run is killed, this record remains, and the next run begins with another stage.
    record_result "$name" unfinished "$files"
    printf '%-5s %-28s at %s\n' start "$name" "$(date +%H:%M:%S)"
    # shellcheck disable=SC2016 # The new shell expands the argument.
    report=$(python3 -B .ci/supervise.py --runner $$ --log "$log" --nice "$niceness" \
        --seconds "$STAGE_SECONDS" -- bash -euo pipefail -c \
        '. .ci/runner.sh; . .ci/stages.sh; stage "$1"' stage "$name") || code=$?
    case $code in
    0) result=pass note=$(printf '%9s  %s' "$report" "$(counts "$log")") ;;
    "$SKIPPED") result=SKIP note=$(tail -n 1 "$log") ;;
    "$INTERRUPTED") exit "$code" ;;
    *)
        result=FAIL note="${report:-exit code $code}$(first_failure "$log"); see $log"
        # awk ends the last line, which a killed stage may have left incomplete.
        tail -c 200K "$log" | tail -n 400 | awk 1
        ;;
    esac
    note=$(printf '%5d s  %s' $((SECONDS - start)) "$note")
    if [ "$files" != "$(files_hash)" ]; then
        files=changed note+=" (not current: files changed during the stage)"
    elif [[ $result == pass && $note =~ [1-9][0-9]*\ ignored ]]; then
        recorded='tests-ignored'
    fi
    record_result "$name" "${recorded:-$result}" "$files" "$note"
    printf '%-5s %-28s %s\n' "$result" "$name" "$note" | tee -a "$results"
}

# run_stages NAME...: runs stages one after another. A failure does not stop the later ones.
run_stages() {
    printf '%s\n' "$@" >>"$scheduled"
    (for name in "$@"; do run_stage "$name"; done) &
    wait $!
}

# start_in_background NAME...: the same at the lowest priority, until `wait_for_background`.
start_in_background() {
    printf '%s\n' "$@" >>"$scheduled"
    (
        # These stages may get no CPU time until the others have ended.
        niceness=19 STAGE_SECONDS=$((2 * STAGE_SECONDS))
        for name in "$@"; do run_stage "$name"; done
    ) &
    background+=($!)
}

wait_for_background() {
    local job
    for job in "${background[@]}"; do wait "$job"; done
    background=()
}

# run_oldest_first [MINUTES]: runs the required stages that are not current. At least one runs, so
# that every run makes progress, but no further stage starts after MINUTES.
run_oldest_first() {
    local name
    for name in $(not_current "${required[@]}" | cut -d ' ' -f 1); do
        if grep -qxF "$name" "$scheduled"; then continue; fi
        run_stages "$name"
        if [ -n "$1" ] && ((SECONDS >= 60 * $1)); then break; fi
    done
}

# Ends the run if a stage has failed, because the later stages depend on it.
require_success() {
    if grep -q '^FAIL' "$results"; then end_run; fi
}

# Prints all results and exits.
end_run() {
    local name failed skipped code=0
    while read -r name; do
        grep -qE "^[A-Za-z]+ +$name " "$results" ||
            printf '%-5s %-28s ended without a result\n' FAIL "$name" >>"$results"
    done <"$scheduled"
    failed=$(grep -c '^FAIL' "$results" || true)
    skipped=$(grep -c '^SKIP' "$results" || true)
    # A CI service may keep only the end of the output, and none of the logs.
    awk '/^FAIL.*; see / { print $2 }' "$results" | while read -r name; do
        printf '\n== why %s failed\n' "$name"
        excerpt "$LOGS/$name.log" || true
    done
    printf '\n== summary\n'
    cat "$results"
    printf '%d stages passed, %d failed, %d skipped, in %d s\n' \
        "$(grep -c '^pass' "$results" || true)" "$failed" "$skipped" "$SECONDS"
    if ((${#required[@]})); then report_release "${required[@]}" || code=$INCOMPLETE; fi
    exit $((failed > 0 ? 1 : code))
}
