# shellcheck shell=bash
# Functions that the scripts of the browser tests share.

UI_TESTS=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
REPOSITORY=$(realpath "$UI_TESTS/../..")

die() { # PROBLEM HINT
    printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
    exit 1
}

require() { # PROGRAM HINT
    command -v "$1" >/dev/null || die "$1 was not found" "$2"
}

require_chromium() {
    require "${CHROMIUM_BIN:=chromium}" "install the package chromium, or set CHROMIUM_BIN"
    CHROMIUM_BIN=$(command -v "$CHROMIUM_BIN")
    export CHROMIUM_BIN
}

# Installs the packages of the lock file, unless that exact file was installed before.
install_packages() {
    local installed=$UI_TESTS/node_modules/.installed-lock.json
    require node "install Node.js 26 or later"
    (($(node -p 'parseInt(process.versions.node)') >= 26)) ||
        die "Node.js $(node --version) is too old" "install Node.js 26 or later"
    # The linter and the tests can start together, and `npm ci` first deletes all packages.
    (
        flock 3
        cmp -s "$UI_TESTS/package-lock.json" "$installed" && exit
        require npm "install npm"
        npm ci --prefix "$UI_TESTS" --ignore-scripts --no-audit --no-fund >&2
        cp "$UI_TESTS/package-lock.json" "$installed"
    ) 3<"$UI_TESTS/package.json"
}

# Exports KVCTL_BIN as an absolute path. If it is unset, this checkout is built.
require_kvctl() {
    if [ -z "${KVCTL_BIN:-}" ]; then
        require cargo "install Rust, or set KVCTL_BIN"
        KVCTL_BIN=$(cargo build --locked --manifest-path "$REPOSITORY/Cargo.toml" \
            --bin kvctl --message-format json-render-diagnostics |
            sed -n 's/.*"executable":"\([^"]*\)".*/\1/p')
    fi
    require "$KVCTL_BIN" "set KVCTL_BIN to the kvctl program, or unset it to build this checkout"
    KVCTL_BIN=$(realpath "$(command -v "$KVCTL_BIN")")
    export KVCTL_BIN
}
