#!/bin/bash
# Starts etcd. A member with an empty volume replaces its former self, or else helps to found the cluster.
set -eu

me=http://$HOSTNAME.$DOMAIN
members=
peers=
for name in db-node-{0,1,2}; do
    members+=,$name=http://$name.$DOMAIN:2380
    [[ $name == "$HOSTNAME" ]] || peers+=,$name.$DOMAIN:2379
done

ask_peers() {
    etcdctl --endpoints "${peers#,}" "$@"
}

# The client starts after all members are ready, so a cluster with a key is not new.
has_keys() {
    ask_peers get --prefix key --limit 1 --consistency s | grep -q key
}

state=new
if [[ ! -d /data/etcd/member/wal ]] && has_keys; then
    state=existing

    # etcd refuses both changes until its members have been connected for some seconds.
    until ask_peers member add "$HOSTNAME" --peer-urls "$me:2380"; do
        former=$(ask_peers member list | grep -F "$me" | cut -d, -f1)
        [[ -z $former ]] || ask_peers member remove "$former" || true
        sleep 1
    done
fi

exec etcd --name "$HOSTNAME" --data-dir /data/etcd \
    --initial-cluster "${members#,}" --initial-cluster-state "$state" \
    --heartbeat-interval 300 --election-timeout 3000 \
    --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls "$me:2380" \
    --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls "$me:2379"
