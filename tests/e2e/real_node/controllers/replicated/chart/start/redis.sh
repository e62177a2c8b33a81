#!/bin/bash
# Starts Redis and its sentinel. A member that finds no other sentinel becomes the primary, however old its data is.
set -eu

export REDISCLI_AUTH=$PASSWORD
me=$HOSTNAME.$DOMAIN

primary=$me
for peer in db-node-{0,1,2}."$DOMAIN"; do
    [[ $peer != "$me" ]] || continue
    if found=$(timeout 10 redis-cli -h "$peer" -p 26379 sentinel get-master-addr-by-name db | grep ^db-); then
        primary=$found
        break
    fi
done

# The long timeout prevents failovers on a busy machine.
cat >/tmp/sentinel.conf <<END
port 26379
dir /tmp
requirepass $PASSWORD
sentinel resolve-hostnames yes
sentinel announce-hostnames yes
sentinel announce-ip $me
sentinel monitor db $primary 6379 2
sentinel auth-pass db $PASSWORD
sentinel down-after-milliseconds db 60000
sentinel myid $(sha1sum <<<"$HOSTNAME" | cut -c-40)
END

# A sentinel can exit if the primary's name does not resolve yet.
until redis-server /tmp/sentinel.conf --sentinel; do
    sleep 1
done &

follow=()
[[ $primary == "$me" ]] || follow=(--replicaof "$primary" 6379)
exec redis-server --dir /data --appendonly yes --appendfsync always --save '' \
    --requirepass "$PASSWORD" --masterauth "$PASSWORD" \
    --repl-diskless-sync-delay 0 --repl-timeout 20 --replica-announce-ip "$me" "${follow[@]}"
