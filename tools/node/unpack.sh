#!/usr/bin/env bash
# Fills a directory with the packages in debian.lock. Installs nothing on this machine.
set -euo pipefail

root=${1:?usage: unpack.sh DIRECTORY}
here=$(dirname "$0")
# shellcheck source=tools/debian.sh
source "$here/../debian.sh"

# The checksums verify each package, so the machine needs none of Debian's keys.
use_debian trusted=yes
mapfile -t pinned < <(grep -v '^#' "$here/debian.lock" | cut -d' ' -f1)
if ! (cd "$downloads" && apt-get download -qq "${pinned[@]}"); then
    echo "if Debian has replaced a version, update tools/node/debian.lock" >&2
    exit 1
fi

for package in "$downloads"/*.deb; do
    checksum=$(sha256sum <"$package" | cut -d' ' -f1)
    if ! grep -q " $checksum\$" "$here/debian.lock"; then
        echo "${package##*/} does not match tools/node/debian.lock" >&2
        exit 1
    fi
    dpkg-deb --extract "$package" "$root"
done
