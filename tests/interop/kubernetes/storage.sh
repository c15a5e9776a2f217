# shellcheck shell=bash
# Builds and runs the storage tests of Kubernetes. Source lib.sh first.

APISERVER_VERSION=v0.38.0

# Copies k8s.io/apiserver into the current directory and makes its tests start a server process.
copy_apiserver() {
    local version=$1 replacement=$2 package=pkg/storage/etcd3/testserver
    require_go
    go mod download "k8s.io/apiserver@$version"
    cp -R "$(go env GOMODCACHE)/k8s.io/apiserver@$version/." .
    chmod -R u+w .
    cp "$replacement" "$package/"
    sed -i -e 's/embed\.StartEtcd(/startProcess(/' -e 's/\*embed\.Etcd$/*serverProcess/' \
        -e 's/"tcp", ":0"/"tcp", "127.0.0.1:0"/' "$package/test_server.go"
    grep -q 'startProcess(' "$package/test_server.go"
}

build_storage_tests() {
    local source=$1 package=$2
    go -C "$source" test -c -mod=mod -vet=off -ldflags='-s -w' -o "$PWD/test" \
        "./pkg/storage/$package"
}

# run_storage_tests PACKAGE JOBS: runs the tests of pkg/storage/PACKAGE against each target.
run_storage_tests() {
    local replacement=$INTEROP_DIR/kubernetes/start_process.go name source tests runner
    name=apiserver-$APISERVER_VERSION-$(digest <"$replacement")
    source=$(cached "$name" copy_apiserver "$APISERVER_VERSION" "$replacement")
    tests=$(cached "$name-$1" build_storage_tests "$source" "$1")
    runner=$(go_command storagetests)
    CLUSTER_BIN=$(go_command cluster)
    export CLUSTER_BIN
    cd "$source/pkg/storage/$1" || return
    exec "$runner" -run "${STORAGE_TESTS:-.}" -jobs "$2" "$tests/test"
}
