#!/bin/sh
# Lets a benchmark measure the binary that `cargo image` has built: `--operator "$PWD/benches/image-operator.sh"`.
# That binary has no sandbox, so the sandbox's own helpers come from the unoptimized build.
target=$(dirname "$0")/../target

if [ "$1" = sandbox ]; then
    exec "$target/debug/reprieve" "$@"
fi
exec "$target/$(uname -m)-unknown-linux-gnu/release/reprieve" "$@"
