#!/bin/sh
# Creates the network namespace of a further node, and its link to the first one, which routes between all nodes.
set -eu

index=${1:?usage: link.sh INDEX}
node=node-$index

ip -batch - <<END
netns add $node
link add $node type veth peer name eth0 netns $node
link set $node up
route add 10.99.$index.1 dev $node src 10.99.0.1
route add 10.244.$index.0/24 via 10.99.$index.1 dev $node onlink src 10.99.0.1
END

nsenter --net="/run/netns/$node" ip -batch - <<END
link set lo up
address add 10.99.$index.1/32 dev eth0
link set eth0 up
route add 10.99.0.1 dev eth0
route add 10.0.0.0/8 via 10.99.0.1
END
