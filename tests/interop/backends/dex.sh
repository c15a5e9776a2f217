#!/usr/bin/env bash
# Runs TEST_PROGRAM, Dex's tests, against a new cluster of INTEROP_TARGET. go/cmd/storagetests calls
# this script with the flags of a Go test program.
set -euo pipefail

if [ "$1" = -test.list ]; then exec "$TEST_PROGRAM" "$@"; fi
# shellcheck disable=SC2016 # The inner shell expands the variable.
exec "$CLUSTER_BIN" -- sh -c 'DEX_ETCD_ENDPOINTS=$CLUSTER_URLS exec "$@"' sh "$TEST_PROGRAM" "$@"
