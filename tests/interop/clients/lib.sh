# shellcheck shell=bash
# Functions shared by the test suites of client libraries.

# shellcheck source=tests/interop/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"

# unpack_sdist PACKAGE VERSION: unpacks a source package from PyPI into the current directory.
unpack_sdist() {
    build_venv pip
    bin/pip download --quiet --disable-pip-version-check --no-deps --no-binary "$1" "$1==$2"
    tar -xf "$1-$2.tar.gz"
}

# install_sdist PACKAGE VERSION: prints the directory of the package's source.
install_sdist() {
    local dir
    dir=$(cached "sdist-$1-$2" unpack_sdist "$1" "$2") || return
    echo "$dir/$1-$2"
}

# run_client_suite NAME COMMAND...: runs COMMAND once for each target, and checks the results
# against clients/NAME.exclusions. COMMAND writes a JUnit report to the file named by $JUNIT_REPORT.
# The variable TOKEN_TTL sets the lifetime of login tokens.
#
# The suites expect one server on localhost:2379, so each run has its own network namespace.
run_client_suite() {
    local name=$1 cluster target work reports=() namespace=()
    shift
    network_namespace namespace
    cluster=$(go_command cluster)
    work=$(mktemp -d -t "interop-$name-XXXXXX")
    ln -s "$ETCDCTL_BIN" "$work/etcdctl"
    for target in $(targets); do
        echo "running the tests of $name against $target"
        reports+=("$work/$target.xml")
        # Excluded tests make COMMAND fail, so only the report decides the result.
        PATH=$work:$PATH TMPDIR=$work JUNIT_REPORT=$work/$target.xml no_proxy='*' \
            "${namespace[@]}" \
            "$cluster" -system "$target" -members 1 -localhost -token-ttl "${TOKEN_TTL:-0}" \
            -- timeout 900 "$@" >"$work/$target.log" 2>&1 || true
    done
    python3 "$INTEROP_DIR/python/check_reports.py" \
        "$INTEROP_DIR/clients/$name.exclusions" "${reports[@]}" ||
        die "the tests of $name failed" "see the logs in $work"
    rm -rf "$work"
}
