#!/bin/bash
# Runs the function that the arguments name. The program's script defines `front`, `put`, `keys` and `wipe`.
set -uo pipefail

# shellcheck source=/dev/null
source "/client/$PROGRAM.sh"

# Writes ascending keys, and records each one that the database has acknowledged.
write() {
    local number key
    for ((number = 1; ; number++)); do
        printf -v key 'key%08d' "$number"
        if put "$key"; then
            echo "$key" >>/ledger/acme
        fi
        sleep 0.5
    done
}

# Prints one line with the keys that a client gets, and one for each of these members.
dump() {
    local host found
    for host in "$(front)" "${@/%/.db-headless.$ZONE}"; do
        found=$(keys "$host") || return
        echo "${found//$'\n'/ }"
    done
}

"$@"
