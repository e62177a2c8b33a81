#!/usr/bin/env bash
# Installs Reprieve with the README's commands, damages a tenant, and checks that its files come back.
set -Eeuo pipefail

usage() {
    cat <<'END'
Usage: tests/acceptance/run.sh --kubeconfig FILE --image REPOSITORY:TAG [OPTION...]

Use only a disposable cluster. The script installs Reprieve and four tenants, and leaves them there.
It needs kubectl, helm and kubectl-reprieve in PATH, and a default StorageClass.

  --kubeconfig FILE     The cluster. KUBECONFIG and ~/.kube/config are never used.
  --image IMAGE         The operator's image, which the nodes must have or be able to pull.
  --store URL           A bucket, with its credentials in the environment. Default: a PVC.
  --tenant-image IMAGE  An image with sh and sleep. Default: busybox.
  --set NAME=VALUE      A further value for Reprieve's chart. You can repeat this option.
  --work-dir DIRECTORY  An empty directory for the keys and the values. Default: a temporary directory.

The exit code is 0 if all checks pass, 1 if one fails, and 2 if the script has changed nothing.
END
}

refuse() {
    echo "error: $*" >&2
    exit 2
}

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

step() { printf '\n==> %s\n' "$*"; }

root=$(cd "$(dirname "$0")/../.." && pwd)
kubeconfig='' image='' store='' work='' chart_flags='' tenant_flags=()
while (($# > 0)); do
    if [[ $1 == -h || $1 == --help ]]; then
        usage
        exit
    elif [[ $1 == --*=* ]]; then
        set -- "${1%%=*}" "${1#*=}" "${@:2}"
    fi
    case $1 in
        --kubeconfig) kubeconfig=${2-} ;;
        --image) image=${2-} ;;
        --store) store=${2-} ;;
        --tenant-image) tenant_flags=(--set "image=${2-}") ;;
        --set) chart_flags+=$(printf ' --set %q' "${2-}") ;;
        --work-dir) work=${2-} ;;
        *) refuse "unknown option $1; see --help" ;;
    esac
    [[ -n ${2-} ]] || refuse "$1 needs a value; see --help"
    shift 2
done

[[ -n $kubeconfig ]] || refuse "pass --kubeconfig with a disposable cluster; see --help"
[[ -f $kubeconfig ]] || refuse "the kubeconfig $kubeconfig is not a file"
[[ $image =~ ^([^@]+):([^:/]+)$ ]] || refuse "pass --image as REPOSITORY:TAG; see --help"
chart_flags=$(printf -- '--set image.repository=%q --set-string image.tag=%q' "${BASH_REMATCH[@]:1}")$chart_flags
for program in kubectl helm kubectl-reprieve; do
    command -v "$program" >/dev/null || refuse "$program is not in PATH; install it"
done

# These variables would choose another cluster than the kubeconfig's current one.
unset "${!HELM_KUBE@}" HELM_NAMESPACE

# A copy stays on this cluster if someone switches the context meanwhile. Without a context, the tools
# would fall back to the cluster that they run in.
private=$(mktemp -d)
trap 'rm -rf "$private"' EXIT
export KUBECONFIG=$private/kubeconfig
(umask 077 && kubectl --kubeconfig "$kubeconfig" config view --minify --flatten >"$KUBECONFIG") ||
    refuse "$kubeconfig has no current context; choose one with kubectl config use-context"

work=${work:-$private/work}
[[ ! -e $work || -z $(ls -A "$work") ]] || refuse "$work is not empty; choose another --work-dir"

# The README's rule would adopt every namespace with the label.
taken=$(
    kubectl get namespaces -l tenant -o name &&
        kubectl get --ignore-not-found -o name crd/sites.reprieve.dev namespace/{reprieve-system,acme,bolt,cork,stray}
) || refuse "cannot read the cluster in $kubeconfig"
[[ -z $taken ]] || refuse "the cluster has ${taken//$'\n'/, }; use a new one"

mkdir -p "$work"
cd "$work"
ln -s "$root/charts" charts
trap 'fail "line $LINENO: $BASH_COMMAND"' ERR

deploy() {
    helm upgrade --install --wait -n "$1" shop "$root/tests/acceptance/tenant" ${tenant_flags[@]+"${tenant_flags[@]}"} >/dev/null
}

in_tenant() { kubectl exec -n "$1" deployment/files -- sh -c "$2"; }

# The tenant writes its generated password to its volume.
add_tenant() {
    kubectl create namespace "$1"
    kubectl label namespace "$1" "tenant=$1"
    deploy "$1"
    in_tenant "$1" "echo \$value > /files/text; echo \$value" >"$1.password"
}

# The next deployment starts a new Pod, which must find the password in its Secret and its volume.
expect_intact() {
    local password found
    password=$(<"$1.password")
    deploy "$1"
    found=$(in_tenant "$1" "read text < /files/text; echo \$text \$value")
    [[ ${#password} == 16 && $found == "$password $password" ]] || fail "tenant $1 has lost its file or its password"
    echo "tenant $1 has its file and its password"
}

expect_in() {
    local file=$1 text
    shift
    for text; do
        grep -qF -- "$text" "$file" || fail "$file does not say: $text"
    done
}

step "Two tenants exist before Reprieve"
add_tenant acme
add_tenant bolt

step "The README's commands"
# The first of the five copies the plugin, which is in PATH already.
commands=$(sed -n '/^kubectl reprieve init /,/^kubectl reprieve check/p' "$root/README.md")
[[ $(wc -l <<<"$commands") -eq 4 ]] || fail "the README's commands have changed; update this script"
commands=${commands/--store s3:\/\/my-bucket\/reprieve/"--store $(printf %q "${store:-pvc}")"}
commands=${commands/--set image.repository=\"\$REGISTRY\/reprieve\"/"$chart_flags"}
bash -eux -o pipefail -c "${commands/--auto/--auto --yes} | tee check.txt"
expect_in check.txt "Undo: Passed" "Drill" "The data survives the loss of"

kubectl reprieve doctor | tee doctor.txt
expect_in doctor.txt "are encrypted" "are signed" "protectCrds is on" "bin is on"

step "A script deletes the PVC and the Secret of a later tenant"
add_tenant cork
kubectl delete pvc,secret --all -n cork --wait=false
kubectl delete pods --all -n cork
kubectl wait --for=delete pvc/files -n cork --timeout=120s

step "Undo, twice"
kubectl reprieve undo --since 30m --yes
kubectl reprieve undo --since 30m --yes
for tenant in cork acme bolt; do
    expect_intact "$tenant"
done

if [[ -n $store ]]; then
    expect_in check.txt "Copy: Passed"
    step "A tenant's files are wiped, and rolled back twice"
    before=$(date -u +%FT%TZ)
    in_tenant acme ": > /files/text"
    kubectl reprieve rollback acme --at "$before" --yes
    kubectl reprieve rollback acme --at "$before" --yes
    expect_intact acme
    untested=''
else
    untested='. No volume was copied, because that needs --store'
fi

step "A namespace without the label is reported"
kubectl create namespace stray
deploy stray
kubectl reprieve doctor | tee doctor.txt
expect_in doctor.txt "no Site protects the PVCs of" "stray"

step "All checks have passed$untested"
