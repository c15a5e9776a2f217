# shellcheck shell=bash
# The stages of `.ci/run`. The function `stage_a_b` is the stage `a-b`, and the comment above it is
# its description in `.ci/run --list`. Each stage builds what it needs, so it can run alone.

# The release from which a running cluster can be upgraded.
RELEASE=d769e262
SEED_STAGES=(seeds-{1..5})
BUG_STAGES=(bugs-{1..8})
# A stage should take at most 20 minutes on two cores. It is killed after an hour, or after two in
# the background.
export STAGE_SECONDS=3600

# Only the seeds depend on the commit, so that successive commits explore different cases.
CI_SEED=${CI_SEED:-$(git rev-parse HEAD)}
PROPTEST_RNG_SEED=$(cksum <<<"$CI_SEED" | cut -d ' ' -f 1)
# Most tests wait for servers, so more than one runs per core.
export CI_SEED PROPTEST_RNG_SEED RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((3 * $(nproc)))}
export FULL_SWEEPS=1
unset PLANTED_BUG KVCTL_IO_THREADS
DEBUG=$CARGO_TARGET_DIR/debug
# This file contains the path of the test program `servers`.
SERVERS_PATH=$CARGO_TARGET_DIR/ci/servers-path

fuzz_stages() { basename -s .rs fuzz/fuzz_targets/*.rs | sed 's/^/fuzz-/'; }

list_stages() {
    awk '/^stage_[a-z_]+\(\)/ {
        name = substr($1, 7, length($1) - 8); gsub("_", "-", name)
        printf "%-28s %s\n", name, comment
    } { comment = substr($0, 3) }' .ci/stages.sh
    tests/interop/run --list | awk '{ name = $1; $1 = ""; printf "%-28s%s\n", "interop-" name, $0 }'
    printf '%-28s Checks that the tests detect every injected bug of this part.\n' "${BUG_STAGES[@]}"
    fuzz_stages | xargs printf '%-28s Runs that fuzz target.\n'
    printf '%-28s Simulates 2,000 seeds.\n' "${SEED_STAGES[@]}"
}

all_stages() { list_stages | cut -d ' ' -f 1; }

stage() {
    if declare -F "stage_${1//-/_}" >/dev/null; then
        "stage_${1//-/_}"
    else
        # The name is a family of stages and an argument, such as `seeds-3`.
        "run_${1%%-*}" "${1#*-}"
    fi
}

has() { command -v "$1" >/dev/null; }

# install_packages PACKAGE...: installs the Debian packages that are missing, if it may.
install_packages() {
    has apt-get || skip "needs apt-get; install these yourself: $*"
    if dpkg -s "$@" >/dev/null 2>&1; then return; fi
    [ "$(id -u)" = 0 ] || skip "needs root; install these yourself: $*"
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -qq -y "$@"
}

require_release() {
    git cat-file -e "$1^{commit}" 2>/dev/null || skip "needs commit $1: run git fetch --unshallow"
}

# All stages select the whole workspace, because cargo would otherwise choose other features and
# compile the crates again.
cargo_test() { cargo test --workspace --locked "$@"; }

# Once the commit tier has built the programs, its stages do not call cargo for them. They would
# wait for the lock of a background stage.
build_programs() {
    [ -z "${CI_IN_COMMIT_TIER:-}" ] || return 0
    cargo build --workspace --locked --profile test --bins --tests \
        --message-format json-render-diagnostics |
        sed -n 's|.*"executable":"\([^"]*/servers-[^"/]*\)".*|\1|p' >"$SERVERS_PATH"
}

# Copies the output of a program, and marks its last line as the counts of the stage.
count_last_line() { tee -a /dev/stderr | tail -n 1 | sed 's/^/count: /'; }

# Installs the system packages of the other stages.
stage_tools() {
    install_packages strace valgrind btrfs-progs xfsprogs etcd-server faketime shellcheck chromium \
        firefox-esr etcd-client iproute2 curl openssl e2fsprogs
}

# Installs the system packages of the release tier.
stage_tools_release() {
    install_packages buildah debootstrap dpkg-dev jq lintian postgresql procps prometheus \
        protobuf-compiler python3-venv qemu-user systemd-container
}

# Checks the formatting of the Rust code.
stage_format() { cargo fmt --all --check; }

# Builds the tests and their programs.
stage_build() {
    cargo_test --no-run
    build_programs
}

# Runs clippy on all Rust code of the workspace, and type-checks the client library alone.
stage_clippy() {
    cargo clippy --workspace --all-targets --locked -- -D warnings
    # The workspace enables all features, which hides client code that needs the server's.
    cargo check --locked -p kvstore --no-default-features --features client,tracing
    cargo clippy --locked -p wal --no-default-features -- -D warnings
}

# Runs the linters and type checkers for Go, Python, JavaScript and shell.
stage_linters() {
    shellcheck --external-sources .ci/{run,check-platforms,*.sh} tests/harness/stand-ins/* \
        tests/compat/old-programs
    tests/interop/lint
    tests/ui/lint
}

# conda_package NAME VERSION: installs a package of conda-forge, and prints its `bin` directory.
conda_package() {
    local prefix=$CARGO_TARGET_DIR/tools/$1-$2
    [ -d "$prefix/bin" ] || micromamba create --yes --quiet --prefix "$prefix" \
        --override-channels --channel conda-forge "$1=$2" >&2
    echo "$prefix/bin"
}

# Checks the licenses and the duplicates of the dependencies, and the hosted workflows.
stage_policies() {
    has micromamba || skip "needs micromamba"
    PATH=$(conda_package cargo-deny 0.19.0):$(conda_package actionlint 1.7.12):$PATH
    cargo deny --locked --workspace check licenses bans sources
    actionlint
}

# Tests this script: its limits, what a killed run leaves behind, and the release tier.
stage_runner() { python3 -B .ci/test_runner.py; }

# Builds the API documentation, without warnings.
stage_rustdoc() {
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --all-features --no-deps --locked
}

# Runs the unit tests, with samples of their sweeps, and the golden scripts.
stage_unit_tests() { FULL_SWEEPS=0 cargo_test --no-fail-fast --lib --test scripts; }

# Runs the test command of the README, with full sweeps and without I/O threads.
stage_tests() { KVCTL_IO_THREADS=0 cargo_test --no-fail-fast; }

# Restarts and reconfigures the members of one cluster with I/O threads.
stage_one_cluster() {
    KVCTL_IO_THREADS=2 cargo_test --test servers -- etcd_api::cluster::
}

# Runs the suites of the front ends with I/O threads.
stage_io_threads() {
    local program
    build_programs
    program=$(<"$SERVERS_PATH")
    (cd tests && KVCTL_IO_THREADS=2 "$program" etcd_api:: watch:: bad_bytes:: failover::)
}

# Runs the demo with and without I/O threads.
stage_demo() {
    local threads output expected
    build_programs
    for threads in 0 2; do
        output=$(printf '%s\n' 'set ana 4' 'get ana' 'set d 8' 'get d' show '.kill leader' \
            'set after 1' 'get after' .status |
            KVCTL_IO_THREADS=$threads "$DEBUG/kvctl-under-test" demo)
        printf '%s\n' "$output"
        for expected in '4' 'd set to 8' '8' '1'; do
            grep -qxF "$expected" <<<"$output" ||
                die "the demo did not print the line '$expected'" "its output is above"
        done
    done
}

# Compares kvctl with etcd, runs Kubernetes' storage tests, and backs up to mocks of the clouds.
stage_interop_quick() {
    build_programs
    KVCTL_BIN=$DEBUG/kvctl-under-test tests/interop/run --quick differential kubernetes-storage \
        backup-clouds
}

# Compares kvctl with etcd on one generated network.
stage_network() {
    build_programs
    KVCTL_BIN=$DEBUG/kvctl-under-test tests/interop/run --quick networks
}

# Injects each fault once under the traffic of etcd's robustness tests.
stage_robustness() {
    [ "$(id -u)" = 0 ] || skip "needs root"
    losetup --find >/dev/null || skip "needs loop devices"
    build_programs
    git apply --check tests/interop/bugs/*.patch
    KVCTL_BIN=$DEBUG/kvctl-under-test tests/interop/suites/robustness \
        -duration 0 -seed "$PROPTEST_RNG_SEED"
}

# Damages the files of stopped servers in 150 ways.
stage_damage() {
    [ "$(id -u)" = 0 ] || skip "needs root"
    FAULT_SEEDS=0..100 cargo_test --test servers -- damage::seeded::a_damaged_single
    FAULT_SEEDS=0..50 cargo_test --test servers -- damage::seeded::a_damaged_member
}

# Fills disks with 30 bursts of writes.
stage_full_disks() {
    [ "$(id -u)" = 0 ] || skip "needs root"
    FAULT_SEEDS=0..30 cargo_test --test system -- --test-threads 1 bursts::
}

# Crashes servers 200 times.
stage_power_loss() {
    [ "$(id -u)" = 0 ] || skip "needs root"
    FAULT_SEEDS=0..100 cargo_test --test system -- power_loss::
}

# with_static_program SUITE [ARGUMENT...]: runs a test program while the packaged kvctl is mounted over
# the program under test.
with_static_program() {
    local dist=$CARGO_TARGET_DIR/ci/static suite
    [ "$(id -u)" = 0 ] || skip "needs root"
    rm -rf "$dist"
    KVCTL_BIN='' packaging/build --no-deb --output "$dist"
    tar -xf "$dist"/*.tar.gz -C "$dist" --strip-components=1
    suite=$(cargo_test --no-run --test "$1" --message-format json-render-diagnostics |
        sed -n 's|.*"executable":"\([^"]*/'"$1"'-[^"/]*\)".*|\1|p')
    cd tests || return
    # shellcheck disable=SC2016 # The inner shell expands the arguments.
    unshare --mount sh -ec 'mount --bind "$1" "$2"; shift 2; exec "$@"' sh \
        "$dist/bin/kvctl" "$DEBUG/kvctl-under-test" "$suite" "${@:2}"
}

# Runs the tests of real servers with the static program of the packages.
stage_static_servers() { with_static_program servers; }

# Runs the tests of TLS and permissions with the static program.
stage_static_security() { with_static_program security; }

# Runs the system tests with the static program, except those that preload a library into it.
stage_static_system() { with_static_program system --skip clocks:: --skip wall_clock; }

# back_up_to PROGRAM: runs the fault test of the backup against a server of an object store.
back_up_to() {
    OBJECT_STORE_BIN=$1 cargo_test --test servers -- --nocapture extractions_from_an_object_store
}

# Backs up to MinIO while it is down for a minute, returns errors and lists in pages.
stage_backup_minio() {
    has micromamba || skip "needs micromamba"
    back_up_to "$(conda_package minio-server 2025.01.20.14.49.07)/minio"
}

# Runs the same test with SeaweedFS.
stage_backup_seaweedfs() {
    has micromamba || skip "needs micromamba"
    back_up_to "$(conda_package seaweedfs 4.18)/weed"
}

# Runs the same test with Azurite, the emulator of Azure Blob Storage.
stage_backup_azurite() {
    local prefix=$CARGO_TARGET_DIR/tools/azurite
    has npm || skip "needs npm"
    npm install --prefix "$prefix" --ignore-scripts --no-audit --no-fund azurite@3.38.0
    back_up_to "$prefix/node_modules/.bin/azurite-blob"
}

# Tests the web UI in Chromium and Firefox.
stage_ui() {
    build_programs
    KVCTL_BIN=$DEBUG/kvctl-under-test tests/ui/run
}

# Checks the instruction counts of the protocol.
stage_instructions() {
    has valgrind || skip "needs valgrind"
    cargo run --release --locked -p benches --no-default-features --bin instructions
}

# Simulates 50 seeds.
stage_sim_quick() { cargo run --profile sim --locked -p sim -- --seeds 50 --by "$CI_SEED"; }

# The simulator and the model checker are built once, from a copy of the sources in which each
# injected bug is behind a switch. `determinism` checks that it behaves like the normal build.
SEARCHES=$CARGO_TARGET_DIR/bugs/target/sim

# One codegen unit takes a quarter less CPU time, but leaves cores idle unless other stages run.
bugs() {
    env ${CI_IN_COMMIT_TIER:+"RUSTFLAGS=${RUSTFLAGS:-} -Ccodegen-units=1"} "$DEBUG/bugs" "$@"
}

# Builds the simulator and the model checker with all injected bugs switched off.
stage_sim_build() {
    build_programs
    bugs --build
}

# Simulates 250 seeds.
stage_sim() {
    stage_sim_build
    "$SEARCHES/sim" --seeds 250 --by "$CI_SEED"
}

# Checks every schedule of a small cluster.
stage_model_checker() {
    stage_sim_build
    "$SEARCHES/model-checker"
}

# Checks that a seed gives the same run every time, in every build.
stage_determinism() {
    local optimized debug
    stage_sim_build
    "$SEARCHES/sim" --twice --seeds 30
    # Each prints a digest of all events on its standard error.
    optimized=$("$SEARCHES/sim" --twice --seeds 4 2>&1 >/dev/null) || die "$optimized" "see above"
    debug=$("$DEBUG/sim" --twice --seeds 4 2>&1 >/dev/null) || die "$debug" "see above"
    printf 'optimized: %s\ndebug:     %s\n' "$optimized" "$debug"
    [ "$optimized" = "$debug" ] ||
        die "the same seeds give other runs without optimization" "compare the two lines above"
}

# detect_bugs ARGUMENT...: the limit is generous because a rare bug can need many seeds.
detect_bugs() {
    build_programs
    bugs --by "$CI_SEED" --patience 240 "$@" | count_last_line
}

# Checks that the simulator detects two injected bugs: the canary, and one that the seed selects.
stage_canary() { detect_bugs canary --searches --some 1; }

run_bugs() { detect_bugs --part "$1" --parts "${#BUG_STAGES[@]}"; }

# The simulator has one thread, so two processes share the seeds. Each needs 1,000 seeds, or
# it does not check that every fault and invariant was exercised.
run_seeds() {
    cargo build --profile sim --locked -p sim
    seq 2 | xargs -P "$(nproc)" -I {} \
        "$CARGO_TARGET_DIR/sim/sim" --seeds 1000 --by "$CI_SEED part $1.{}"
}

# Builds the newest release, unless its binary is cached.
stage_release_build() {
    require_release "$RELEASE"
    build_programs
    "$DEBUG/compat" build "$RELEASE"
}

# Upgrades a running cluster from the newest release, and undoes an upgrade with a held level.
stage_upgrade() {
    require_release "$RELEASE"
    build_programs
    "$DEBUG/compat" upgrade "$RELEASE" --to "$DEBUG/kvctl-under-test" 2>&1 | count_last_line
}

# Compiles the Rust programs of the newest release's manual and examples.
stage_old_programs() {
    require_release "$RELEASE"
    tests/compat/old-programs "$RELEASE" | count_last_line
}

run_interop() { tests/interop/run "$1"; }

run_fuzz() {
    local corpus=$CARGO_TARGET_DIR/fuzz/corpus/$1 tools=$CARGO_TARGET_DIR/tools
    export PATH=$PATH:$tools/bin
    has cargo-fuzz || cargo install --locked --debug --root "$tools" cargo-fuzz@0.13.2
    # The sanitizers are unstable options of the compiler. With this variable, the installation
    # would fail, because a dependency then uses attributes that the compiler no longer has.
    export RUSTC_BOOTSTRAP=1
    # New inputs go into a copy, so that the corpus of the repository stays small.
    mkdir -p "$corpus"
    if [ -d "fuzz/corpus/$1" ]; then cp -r "fuzz/corpus/$1/." "$corpus"; fi
    if [ -f "fuzz/corpus/$1.hex" ]; then fuzz/corpus.py unpack "$1" "$corpus"; fi
    cargo fuzz run --target-dir "$CARGO_TARGET_DIR/fuzz" --codegen-units 16 "$1" "$corpus" \
        -- -max_len=4096 -max_total_time="${CI_FUZZ_SECONDS:-120}"
}

# Tests examples/web-service and type-checks benches/peers, which are workspaces of their own.
stage_examples() {
    cargo test --locked --manifest-path examples/web-service/Cargo.toml
    cargo check --locked --manifest-path benches/peers/Cargo.toml
}

# Type-checks kvctl for macOS, and the client library for Windows.
stage_platforms() { CARGO_TARGET_DIR=$CARGO_TARGET_DIR/platforms .ci/check-platforms; }
