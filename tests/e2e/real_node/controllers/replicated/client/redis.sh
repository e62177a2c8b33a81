#!/bin/bash
# The client's functions for Redis with Sentinel.

export REDISCLI_AUTH=$PASSWORD

redis() {
    timeout 5 redis-cli -e -h "$@"
}

front() {
    redis "db-node.$ZONE" -p 26379 sentinel get-master-addr-by-name db | grep ^db-
}

# Waits for two replicas, because Redis itself may otherwise lose the write when all members restart.
put() {
    local primary response
    primary=$(front) || return
    response=$(printf '%s\n' "set $1 1" 'wait 2 2000' | redis "$primary")
    [[ $response == OK$'\n'[2-9] ]]
}

keys() {
    redis "$1" keys 'key*'
}

wipe() {
    redis "$(front)" flushall
}

count_replicas() {
    redis "$(front)" info replication | grep -c '^slave[0-9]'
}

# Makes a member the primary by hand, because Sentinel suspends failovers on a busy machine.
promote() {
    local primary=$1.db-headless.$ZONE member
    local members=(db-node-{0,1,2}".db-headless.$ZONE")

    for member in "${members[@]}"; do
        redis "$member" -p 26379 sentinel remove db
    done
    redis "$primary" replicaof no one || return
    for member in "${members[@]}"; do
        [[ $member == "$primary" ]] || redis "$member" replicaof "$primary" 6379 || return
    done
    for member in "${members[@]}"; do
        redis "$member" -p 26379 sentinel monitor db "$primary" 6379 2 || return
        redis "$member" -p 26379 sentinel set db auth-pass "$PASSWORD" down-after-milliseconds 60000 || return
    done
    [[ $(front) == "$primary" ]]
}
