# shellcheck shell=bash
# Keeps the last result of each stage, so that the release tier accumulates results across runs and
# commits. A record is one line: TIME RESULT FILES_HASH SETTINGS_HASH COMMIT SUMMARY.

RECORDS=$CARGO_TARGET_DIR/ci/results

short_hash() { sha256sum | cut -c 1-12; }

# Hashes the files that git does not ignore. Committing them does not change the hash.
files_hash() {
    git ls-files -z --cached --others --exclude-standard | LC_ALL=C sort -zu |
        { xargs -0r sha256sum -- 2>/dev/null || true; } | short_hash
}

# Prints the variables that change what a stage checks, and the hash of a program that one names.
settings() {
    local name
    local pattern='^(CI_FUZZ|DIFFERENTIAL|E2E|FAILOVER|PROPTEST|STORAGE|UPDATE|WAL|WATCH)_'
    pattern+='|^(KVCTL|(OLD_)?ETCD|ETCDCTL|KUBERNETES|POSTGRES)_BIN'
    for name in $(compgen -e | grep -E "$pattern" | grep -vx PROPTEST_RNG_SEED); do
        echo "$name=${!name}"
        if [ -f "${!name}" ]; then sha256sum -- "${!name}"; fi
    done
}

# The user counts too, because some tests are ignored without root.
settings_hash() { { id -u && settings; } | short_hash; }

# Prints the commit, with a plus sign if there are uncommitted changes or untracked files.
describe_commit() {
    local changes
    changes=$(git --no-optional-locks status --porcelain)
    echo "$(git rev-parse --short HEAD)${changes:++}"
}

# record_result NAME RESULT FILES_HASH [SUMMARY]
record_result() {
    mkdir -p "$RECORDS"
    echo "$(date -u +%FT%T.%N) $2 $3 $(settings_hash) $(describe_commit) ${4:-}" >"$RECORDS/.$1"
    mv "$RECORDS/.$1" "$RECORDS/$1"
}

# not_current NAME...: prints each stage that has not passed with the present files and settings,
# and why. Stages without a result come first, followed by the oldest results.
not_current() {
    local present_files present_settings name time result files settings commit why
    present_files=$(files_hash) present_settings=$(settings_hash)
    for name in "$@"; do
        if ! read -r time result files settings commit _ 2>/dev/null <"$RECORDS/$name"; then
            printf '0 %-28s no result\n' "$name"
            continue
        fi
        case "$result $files $settings" in
        "pass $present_files $present_settings") continue ;;
        "pass $present_files "*) why=', with other settings' ;;
        pass*) why=', with other files' ;;
        *) why= ;;
        esac
        printf '%s %-28s %s\n' "$time" "$name" "$result on $commit, ${time%T*}$why"
    done | LC_ALL=C sort -s -k 1,1 | cut -d ' ' -f 2-
}

# report_release NAME...: says whether all of these stages are current, and fails otherwise.
report_release() {
    local missing
    missing=$(not_current "$@") || return
    if [ -z "$missing" ]; then
        printf '\nThe release check of %s passed: all %d stages are current.\n' \
            "$(describe_commit)" $#
        settings
        return
    fi
    printf '\n== not current\n%s\n' "$missing"
    printf 'The release check of %s is incomplete: %d of %d stages are not current.\n' \
        "$(describe_commit)" "$(wc -l <<<"$missing")" $#
    echo 'hint: run .ci/run release to continue in this order'
    return 1
}
