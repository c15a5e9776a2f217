# shellcheck shell=bash
# Runs a scenario of go/cmd/kubernetes on control plane nodes that are Linux namespaces.

# shellcheck source=tests/interop/deploy/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../deploy/lib.sh"
# shellcheck source=tests/interop/kubernetes/programs.sh
. "$INTEROP_DIR/kubernetes/programs.sh"

# run_on_nodes SCENARIO [FLAG...]
run_on_nodes() {
    local program
    require_root
    require curl "install the package curl"
    program=$(go_command kubernetes)
    isolated "$program" -scenario "$1" -bin "$KUBERNETES_BIN_DIR" ${INTEROP_QUICK:+-quick} "${@:2}"
}
