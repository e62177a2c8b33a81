#!/bin/bash
# Starts MariaDB. The first start writes the password to the volume, and the probe logs in with the Secret's.
set -eu

if [[ ${1:-} == probe ]]; then
    exec mariadb --no-defaults --skip-ssl -h 127.0.0.1 -uroot -p"$PASSWORD" -e 'do 1'
fi

server=(
    mariadbd --no-defaults --datadir=/data/db --socket=/tmp/db.sock --skip-name-resolve
    --innodb-log-file-size=4M --innodb-buffer-pool-size=16M --innodb-use-native-aio=0
)
id=1
[[ $HOSTNAME == db-primary-0 ]] || id=2

: >/tmp/init.sql
if [[ ! -d /data/db ]]; then
    mkdir /data/db
    cat - /usr/share/mysql/mysql_system_tables{,_data}.sql <<END | "${server[@]}" --bootstrap
create database if not exists mysql;
use mysql;
set @auth_root_socket=NULL;
END

    cat >/tmp/init.sql <<END
set sql_log_bin=0;
drop user if exists root@'127.0.0.1';
grant all on *.* to root@'%' identified by '$PASSWORD';
create database shop;
create table shop.orders (id char(12) primary key);
END

    # An empty replica replays the primary's whole log.
    if ((id == 2)); then
        cat >>/tmp/init.sql <<END
change master to master_host='db-primary-0.$DOMAIN', master_user='root', master_password='$PASSWORD', master_connect_retry=1;
start slave;
END
    fi
fi

exec "${server[@]}" --init-file=/tmp/init.sql --server-id="$id" \
    --log-bin=bin --relay-log=relay --sync-binlog=1 --slave-net-timeout=10
