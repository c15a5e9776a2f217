#!/bin/sh
# add-host.sh NAME NUMBER: creates the network namespace NAME, with 192.0.2.NUMBER on br0.
set -eu
ip netns add "$1"
ip link add "veth$2" up master br0 type veth peer name eth0 netns "$1"
ip -n "$1" address add "192.0.2.$2/24" dev eth0
ip -n "$1" link set eth0 up
ip -n "$1" link set lo up
