#!/bin/bash
# The client's functions for MariaDB.

sql() {
    timeout 5 mariadb --no-defaults --skip-ssl --skip-column-names -h "$1" -uroot -p"$PASSWORD" shop -e "$2"
}

front() {
    echo "db-primary.$ZONE"
}

put() {
    sql "$(front)" "insert into orders values ('$1')"
}

keys() {
    sql "$1" 'select id from orders'
}

wipe() {
    sql "$(front)" 'delete from orders'
}
