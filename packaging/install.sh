#!/bin/sh
# Installs Gantry from its signed apt or dnf repository, and checks the host. Run it as root.
# GANTRY_VERSION selects a version other than the latest. An installed Gantry keeps its version.
#
# Nothing runs before the last line, so a truncated download of this script changes nothing.

URL='@URL@'
KEY='@KEY@'

fail() {
    echo "install.sh: $*" >&2
    exit 1
}

# Prints the package manager, if the system is supported.
detect() {
    [ "$(uname -s)" = Linux ] || fail "the server needs Linux. For the client, see $URL/manual/guides/client.html"
    case "$(uname -m)" in
    x86_64 | aarch64) ;;
    *) fail "unsupported architecture $(uname -m): Gantry needs x86-64 or arm64" ;;
    esac
    glibc=$(getconf GNU_LIBC_VERSION 2>/dev/null) || glibc='another C library'
    case "$glibc" in
    'glibc 2.3'[4-9]* | 'glibc 2.'[4-9][0-9]* | 'glibc '[3-9].*) ;;
    *) fail "this system has $glibc. Gantry needs glibc 2.34, as in Debian 12, Ubuntu 22.04 and RHEL 9" ;;
    esac
    [ -d /run/systemd/system ] || fail "systemd is not running, and the packages need it"
    # shellcheck source=/dev/null
    system=$(. /etc/os-release && echo "${ID:-} ${ID_LIKE:-}")
    case " $system " in
    *' debian '* | *' ubuntu '*) echo apt ;;
    *' rhel '* | *' fedora '*) echo dnf ;;
    *) fail "unsupported distribution ${system%% *}. Use the archive: $URL/manual/getting-started/installation.html" ;;
    esac
}

# Writes a file that all users can read.
put() {
    mkdir -p "${1%/*}"
    cat >"$1.new"
    mv "$1.new" "$1"
}

apt_source() {
    echo "deb [signed-by=$1] $URL/apt stable main"
}

install_with_apt() {
    # Until the package is verified, apt works with lists of its own.
    mkdir -p "$work/lists/partial"
    apt_source "$work/gantry.asc" >"$work/gantry.list"
    set -- -qq -o Dir::Etc::SourceList="$work/gantry.list" -o Dir::Etc::SourceParts=- \
        -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work" -o APT::Sandbox::User=root
    apt-get "$@" -o APT::Update::Error-Mode=any update || fail "cannot read or verify $URL/apt. Nothing was changed"
    if [ "$(dpkg-query --show --showformat '${db:Status-Status}' gantry 2>/dev/null)" = installed ]; then
        echo "Gantry is installed already. To upgrade it, see $URL/manual/guides/upgrades.html"
    else
        apt-get "$@" download "gantry${GANTRY_VERSION:+=$GANTRY_VERSION}" ||
            fail "cannot download or verify the package. Nothing was changed"
        # A new cloud server has no lists, and would not get restic for its backups.
        apt-cache show restic >/dev/null 2>&1 || apt-get -qq update || true
        DEBIAN_FRONTEND=noninteractive apt-get -q --yes --no-remove -o DPkg::Lock::Timeout=300 \
            -o APT::Sandbox::User=root install "$work"/gantry_*.deb || fail "apt failed to install the package"
    fi
    put /etc/apt/keyrings/gantry.asc <"$work/gantry.asc"
    apt_source /etc/apt/keyrings/gantry.asc | put /etc/apt/sources.list.d/gantry.list
}

dnf_repository() {
    printf '%s\n' "[$1]" name=Gantry "baseurl=$URL/rpm" gpgcheck=1 repo_gpgcheck=1 "gpgkey=file://$2"
}

install_with_dnf() {
    # The repository becomes permanent only after dnf has verified it.
    dnf_repository gantry-install "$work/gantry.asc" >"$work/gantry.repo"
    set -- --assumeyes --setopt=reposdir="/etc/yum.repos.d,$work" --setopt=cachedir="$work/cache" \
        --setopt=gantry-install.skip_if_unavailable=False
    if rpm --quiet --query gantry; then
        dnf "$@" --repo gantry-install makecache || fail "cannot read or verify $URL/rpm. Nothing was changed"
        echo "Gantry is installed already. To upgrade it, see $URL/manual/guides/upgrades.html"
    else
        dnf "$@" install "gantry${GANTRY_VERSION:+-$GANTRY_VERSION}" ||
            fail "dnf failed to download, verify or install the package"
    fi
    put /etc/pki/rpm-gpg/gantry.asc <"$work/gantry.asc"
    dnf_repository gantry /etc/pki/rpm-gpg/gantry.asc | put /etc/yum.repos.d/gantry.repo
}

main() {
    set -eu
    umask 022
    PATH=$PATH:/usr/sbin:/sbin
    manager=$(detect)
    [ "$(id -u)" = 0 ] || fail "run this script as root, for example with sudo"
    [ ! -e /usr/local/bin/gantry-runtime ] ||
        fail "Gantry is installed in /usr/local. Remove it first: $URL/manual/getting-started/installation.html"
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    cd "$work"
    echo "$KEY" >gantry.asc
    "install_with_$manager"
    /usr/bin/gantry -H unix:///run/gantry.sock doctor ||
        fail "Gantry is installed, but does not work on this host yet. Fix the problems above, and run: gantry doctor"
    echo "Gantry is ready. To continue in a browser, run: gantry setup"
}

# With `curl | sh`, standard input is this script.
{ main </dev/null; }
