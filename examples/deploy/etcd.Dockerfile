# Turns the etcd image that you use into one that runs kvctl. Its user, entry point, scripts,
# etcdctl and etcdutl stay. Build it in the directory of an unpacked release archive:
#
#   docker build -f share/doc/kvctl/examples/etcd.Dockerfile -t NEW-IMAGE \
#       --build-arg BASE=ETCD-IMAGE .
#
# Nothing runs during the build, so the base needs no shell, and can have another architecture than
# this machine. The archive must have the architecture of the base.

# An image of etcd. To upgrade kvctl, start from it again.
ARG BASE
FROM ${BASE} AS base

FROM base
# The directory that has etcd. In Bitnami's image, it is /opt/bitnami/etcd/bin.
ARG ETCD_DIR=/usr/local/bin
# `etcd grpc-proxy` and `etcd gateway` run this program.
COPY --from=base ${ETCD_DIR}/etcd ${ETCD_DIR}/etcd.original
# Under the name etcd, kvctl accepts etcd's flags. A link would need a program that creates it.
COPY bin/kvctl ${ETCD_DIR}/etcd
COPY bin/kvctl ${ETCD_DIR}/kvctl
