#!/usr/bin/env bash
# Fills a new directory with Debian's Prometheus. Installs nothing on this machine.
set -euo pipefail

root=${1:?usage: unpack.sh DIRECTORY}
# shellcheck source=tools/debian.sh
source "$(dirname "$0")/../debian.sh"
use_debian "$DEBIAN_KEYS"

(cd "$downloads" && apt-get download -qq prometheus)
dpkg-deb --extract "$downloads"/*.deb "$root"
