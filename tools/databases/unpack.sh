#!/usr/bin/env bash
# Fills a new directory with the root file system of the tests' image of etcd, MariaDB and Redis. Installs nothing on this machine.
set -euo pipefail

root=${1:?usage: unpack.sh DIRECTORY}
# shellcheck source=tools/debian.sh
source "$(dirname "$0")/../debian.sh"
use_debian "$DEBIAN_KEYS"

# The servers need only the libraries among these programs' dependencies.
programs=(bash mariadb-client-core mariadb-server-core redis-tools)
mapfile -t libraries < <(
    apt-cache depends --recurse --important "${programs[@]}" |
        grep -E '^(lib|zlib)[^:]*$' | grep -vE 'perl|debian-inst|newt|slang|textwrap|elogind' | sort -u
)
programs+=(busybox-static etcd-client etcd-server redis-server)
(cd "$downloads" && apt-get download -qq "${programs[@]}" "${libraries[@]}")

mkdir "$root"
for package in "$downloads"/*.deb; do
    dpkg-deb --extract "$package" "$root"
done
rm -rf "$root"/usr/share/{doc,locale,man} "$root"/usr/lib/*/gconv
rm -f "$root"/usr/bin/{innochecksum,mariadb-check,mariadb-upgrade,my_print_defaults,resolveip}

for applet in cat cut grep mkdir mv rm sha1sum sleep timeout; do
    ln -sf busybox "$root/bin/$applet"
done
install -d -m 1777 "$root/tmp"
echo 'db:x:999:999::/tmp:/bin/bash' >"$root/etc/passwd"
