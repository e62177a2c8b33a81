# shellcheck shell=bash
# Measures the steps of .ci/run.

step_name='' step_began=0 step_cpu=0 step_rows=''

# Prints the CPU seconds that the machine has used. The shell's own count would miss detached processes.
cpu_seconds() {
    awk -v ticks="$(getconf CLK_TCK)" '$1 == "cpu" { printf "%d", ($2 + $3 + $4 + $7 + $8) / ticks }' /proc/stat
}

end_step() {
    local cpu
    cpu=$(cpu_seconds)
    [[ -z $step_name ]] || step_rows+="$((SECONDS - step_began)) $((cpu - step_cpu)) $step_name"$'\n'
    step_began=$SECONDS step_cpu=$cpu
}

step() {
    end_step
    step_name=$1
    printf '\n==> %s (%s)\n' "$1" "$(date +%T)"
}

# Prints the table of all steps, and the slowest tests in a log.
print_times() {
    end_step
    printf '\n==> where the time went\n%7s %7s  %s\n' 'wall s' 'CPU s' step
    printf %s "$step_rows" | awk '
        { wall += $1; cpu += $2; printf "%7d %7d", $1, $2; $1 = $2 = ""; print }
        END { printf "%7d %7d  total\n", wall, cpu }'

    printf '\n==> the ten slowest tests, in wall seconds\n'
    sed -nE 's/^test ([^ ]+) .*<([0-9]+)\.[0-9]+s>.*/\2 \1/p' "$1" | sort -rn | awk 'NR <= 10 { printf "%7d  %s\n", $1, $2 }'
}
