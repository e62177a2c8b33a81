#!/usr/bin/env bash
# Cargo's test runner for `cargo test-all [PART...] [FILTER...]`. It runs the named parts of one test
# binary, or all parts if none is named.
#
# A long test names its part in `#[ignore = "cargo test-all PART"]`. Tests that are not ignored form the
# part `standard`. A test that is ignored for another reason never runs here.
set -euo pipefail

# docs/internals/testing.md describes each part.
PARTS=(
    standard tools operations node workflows integrations deletion restore crashes faults model snapshots data
    volumes controllers node-crashes upgrades packaging kubernetes-1.33 kubernetes-1.35
)

is_in() {
    local wanted=$1 word
    shift
    for word; do
        [[ $word == "$wanted" ]] && return
    done
    return 1
}

unknown_part() {
    echo "error: $1 \"$2\". The parts are: ${PARTS[*]}. A filter must contain \"::\" or \"_\"." >&2
    exit 2
}

binary=$1
shift
chosen=() filters=() options=(--include-ignored --exact --report-time)
for argument; do
    if is_in "$argument" "${PARTS[@]}"; then
        chosen+=("$argument")
    elif [[ $argument == --no*capture || $argument == --show-output || $argument == --list ]]; then
        options+=("$argument")
    elif [[ $argument == -* || $argument == *::* || $argument == *_* ]]; then
        filters+=("$argument")
    else
        unknown_part "there is no part" "$argument"
    fi
done
((${#chosen[@]} > 0)) || chosen=("${PARTS[@]}")

# Stable Rust needs RUSTC_BOOTSTRAP to list the reasons and to report durations.
export RUSTC_BOOTSTRAP=1 REPRIEVE_TEST_CONTROL_PLANE=pinned REPRIEVE_TEST_ALL=${REPRIEVE_TEST_ALL:-1}
[[ $REPRIEVE_TEST_ALL != 1 ]] || export PROPTEST_CASES=2000 RUST_TEST_THREADS=4

listing=$("$binary" -Zunstable-options --list --format json ${filters[@]+"${filters[@]}"})
pattern='"name": "([^"]+)", "ignore": (true|false), "ignore_message": "(cargo test-all ([^"]+))?'
selected=()
while read -r line; do
    [[ $line =~ $pattern ]] || continue
    name=${BASH_REMATCH[1]} part=${BASH_REMATCH[4]}
    [[ ${BASH_REMATCH[2]} == true ]] || part=standard
    [[ -n $part ]] || continue
    is_in "$part" "${PARTS[@]}" || unknown_part "the test $name names the unknown part" "$part"
    if is_in "$part" "${chosen[@]}"; then
        selected+=("$name")
    fi
done <<<"$listing"

((${#selected[@]} == 0)) || exec "$binary" -Zunstable-options "${options[@]}" "${selected[@]}"
