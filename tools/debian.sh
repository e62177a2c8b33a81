# shellcheck shell=bash
# Gives apt-get and apt-cache a private list of Debian 12's packages, on any distribution and without root.
# The scripts tools/*/unpack.sh source this file. They download into the directory $downloads.

# The package debian-archive-keyring has this file.
# shellcheck disable=SC2034
DEBIAN_KEYS=signed-by=/usr/share/keyrings/debian-archive-keyring.gpg
downloads=$(mktemp -d)
trap 'rm -r "$downloads"' EXIT

# Prints the URL of a Debian mirror. Most machines with Debian have one in their own sources.
debian_mirror() {
    if [[ -n ${DEBIAN_MIRROR:-} ]]; then
        echo "$DEBIAN_MIRROR"
        return
    fi
    # shellcheck disable=SC2016
    apt-get indextargets --no-release-info --format '$(REPO_URI)' 'Component: main' | grep -E '^https?://[^/]+/debian/$' | sed -n 1p
}

# The argument says how apt verifies the list.
use_debian() {
    local trust=$1 state=$downloads/apt mirror
    mirror=$(debian_mirror) || true
    # Other users than the caller run these files in a container.
    umask 022

    mkdir -p "$state/lists/partial" "$state/none"
    touch "$state/status"
    echo "deb [arch=amd64 $trust] $mirror bookworm main" >"$state/sources.list"
    cat >"$state/apt.conf" <<END
Dir::Etc::SourceList "$state/sources.list";
Dir::Etc::SourceParts "$state/none";
Dir::Etc::Preferences "$state/none/preferences";
Dir::Etc::PreferencesParts "$state/none";
Dir::State::Lists "$state/lists";
Dir::State::Status "$state/status";
Dir::Cache "$state";
APT::Architecture "amd64";
APT::Sandbox::User "root";
Acquire::Languages "none";
END
    export APT_CONFIG=$state/apt.conf
    if ! apt-get update -qq --error-on=any; then
        echo "cannot read Debian 12's packages at '$mirror'; set DEBIAN_MIRROR to the URL of a mirror, which ends in /debian" >&2
        return 1
    fi
}
