# shellcheck shell=bash
# Builds the Kubernetes programs and sets KUBERNETES_BIN_DIR. Source lib.sh first.

version=1.38.0

# build_kubernetes VERSION: the module lacks its staging directories, which are published as modules
# of their own with the major version 0.
build_kubernetes() {
    local version=$1 minor module flags="-s -w" package
    require_go
    minor=$(cut -d . -f 2 <<<"$version")
    go mod download "k8s.io/kubernetes@v$version"
    cp -R "$(go env GOMODCACHE)/k8s.io/kubernetes@v$version" source
    chmod -R u+w source
    rm -r source/{go.work,go.work.sum,vendor}
    while read -r module; do
        go -C source mod edit -replace "$module=$module@v0.${version#1.}"
    done < <(awk '$3 ~ /^\.\/staging\// { print $1 }' source/go.mod)
    for package in client-go/pkg/version component-base/version; do
        flags+=" -X k8s.io/$package.gitVersion=v$version"
        flags+=" -X k8s.io/$package.gitMajor=1 -X k8s.io/$package.gitMinor=$minor"
    done
    CGO_ENABLED=0 go -C source build -mod=mod -trimpath -gcflags=all=-dwarf=false \
        -ldflags="$flags" -o "$PWD/bin/" \
        ./cmd/{kube-apiserver,kube-controller-manager,kube-scheduler,kubeadm,kubectl}
    rm -r source
}

if [ -z "${KUBERNETES_BIN_DIR:-}" ]; then
    KUBERNETES_BIN_DIR=$(cached "kubernetes-$version" build_kubernetes "$version")/bin
fi
