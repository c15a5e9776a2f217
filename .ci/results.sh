# shellcheck shell=bash
# Keeps the last result of each stage, so that the release tier adds up across runs and commits.
# A record is one line: TIME RESULT FINGERPRINT COMMIT SUMMARY.

RECORDS=$CARGO_TARGET_DIR/ci/results

# Prints a hash of the sources, and of the variables that change what a stage checks.
fingerprint() {
    {
        printf '%s\n' "${CI_SEED:-}" "${CI_FUZZ_SECONDS:-}" "${KVCTL_BIN:-}"
        git rev-parse HEAD
        git diff --binary --no-ext-diff HEAD
        git ls-files -z --others --exclude-standard | xargs -0r sha256sum -- 2>&1 || true
    } | sha256sum | cut -c 1-12
}

# Prints the fingerprint and the commit, with a plus sign if there are uncommitted changes.
source_state() {
    local changes
    changes=$(git --no-optional-locks status --porcelain)
    echo "$(fingerprint) $(git rev-parse --short HEAD)${changes:++}"
}

# record_result NAME RESULT STATE SUMMARY: STATE is the `source_state` from before the stage.
record_result() {
    local state=$3
    # If the sources changed while the stage ran, it has checked neither version.
    if [ "$state" != "$(source_state)" ]; then state="changed ${state#* }"; fi
    mkdir -p "$RECORDS"
    echo "$(date -u +%FT%T.%N) $2 $state $4" >"$RECORDS/.$1"
    mv "$RECORDS/.$1" "$RECORDS/$1"
}

# not_current NAME...: prints each stage that has not passed with the present fingerprint, and its
# last result. Stages without a result come first, followed by the oldest results.
not_current() {
    local present name time result checked commit
    present=$(fingerprint)
    for name in "$@"; do
        if ! read -r time result checked commit _ 2>/dev/null <"$RECORDS/$name"; then
            printf '0 %-28s no result\n' "$name"
        elif [ "$result $checked" != "pass $present" ]; then
            printf '%s %-28s %s on %s, %s\n' "$time" "$name" "$result" "$commit" "${time%T*}"
        fi
    done | LC_ALL=C sort -s -k 1,1 | cut -d ' ' -f 2-
}

# report_release NAME...: says whether all of these stages are current, and fails otherwise.
report_release() {
    local missing
    missing=$(not_current "$@") || return
    if [ -z "$missing" ]; then
        printf '\nThe release check passed: all %d stages are current.\n' $#
        return
    fi
    printf '\n== not current\n%s\n' "$missing"
    printf 'The release check is incomplete: %d of %d stages are not current.\n' \
        "$(wc -l <<<"$missing")" $#
    echo 'hint: run .ci/run release to continue in this order'
    return 1
}
