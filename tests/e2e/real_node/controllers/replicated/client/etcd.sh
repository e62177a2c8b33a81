#!/bin/bash
# The client's functions for etcd.

front() {
    echo "db-node.$ZONE"
}

put() {
    etcdctl --endpoints "$(front):2379" put "$1" 1 >/dev/null
}

# A serializable read returns the member's own data.
keys() {
    etcdctl --endpoints "$1:2379" get --prefix key --keys-only --consistency s
}

wipe() {
    etcdctl --endpoints "$(front):2379" del --prefix key
}
