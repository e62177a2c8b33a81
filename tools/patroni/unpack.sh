#!/usr/bin/env bash
# Fills a new directory with the root file system of the tests' Patroni image. Installs nothing on this machine.
set -euo pipefail

root=${1:?usage: unpack.sh DIRECTORY}
requirements=$(dirname "$0")/requirements.txt
# shellcheck source=tools/debian.sh
source "$(dirname "$0")/../debian.sh"
use_debian "$DEBIAN_KEYS"

# The servers need only the libraries among their dependencies, and no just-in-time compiler.
programs=(postgresql-15 postgresql-client-15 python3.11-minimal libpython3.11-stdlib busybox-static tzdata)
mapfile -t libraries < <(
    apt-cache depends --recurse --important "${programs[@]}" |
        grep -E '^(lib|zlib)[^:]*$' | grep -vE 'perl|llvm|z3|elogind|l10n|libc-bin' | sort -u
)
(cd "$downloads" && apt-get download -qq "${programs[@]}" "${libraries[@]}")

mkdir "$root"
for package in "$downloads"/*.deb; do
    dpkg-deb --extract "$package" "$root"
done
rm -rf "$root"/usr/share/{doc,locale,man} "$root"/usr/lib/postgresql/15/lib/bitcode

for applet in sh sleep; do
    ln -sf busybox "$root/bin/$applet"
done
install -d -m 1777 "$root/tmp"
echo 'postgres:x:999:999::/tmp:/bin/sh' >"$root/etc/passwd"

python3 -m pip install --quiet --disable-pip-version-check --no-deps --only-binary :all: --python-version 3.11 \
    --target "$root/opt/patroni" --requirement "$requirements"
