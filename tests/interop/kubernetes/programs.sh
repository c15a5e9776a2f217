# shellcheck shell=bash
# Installs the Kubernetes programs and sets KUBERNETES_BIN_DIR. Source lib.sh first.

version=1.34.3

install_kubernetes() {
    require micromamba "install micromamba (https://mamba.readthedocs.io), or set \
KUBERNETES_BIN_DIR to a directory with kube-apiserver, kube-controller-manager and kubeadm $1"
    micromamba create --yes --quiet --prefix "$PWD/env" --override-channels \
        --channel conda-forge "kubernetes-server=$1"
}

if [ -z "${KUBERNETES_BIN_DIR:-}" ]; then
    KUBERNETES_BIN_DIR=$(cached "kubernetes-$version" install_kubernetes "$version")/env/bin
fi
