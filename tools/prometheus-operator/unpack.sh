#!/usr/bin/env bash
# Fills a new directory with Debian's Prometheus. Installs nothing on this machine.
set -euo pipefail

root=${1:?usage: unpack.sh DIRECTORY}
downloads=$(mktemp -d)
trap 'rm -r "$downloads"' EXIT

(cd "$downloads" && apt-get download -qq prometheus)
dpkg-deb --extract "$downloads"/*.deb "$root"
