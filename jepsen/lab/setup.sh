#!/usr/bin/env bash
# Installs what the project needs on a Debian machine that has Rust. $1: `sudo`, or nothing for root.
# The other arguments are groups of packages.txt, by default those of `make test`. With DRY_RUN=1 it only lists what is missing.
# What the machine has stays: nothing is removed, nothing becomes older.
set -euo pipefail
cd "$(dirname "$0")"
sudo=${1:-}
groups=${*:2}
groups=" ${groups:-build demo test} "
log() { printf 'setup: %s\n' "$*"; }

# What keeps hosts of two processors alive while they run guests: 10.0 does in nearly all runs, 7.2 in few; none between was tried
# (docs/development/lab.md).
emulator_wanted=10.0
backports=/etc/apt/sources.list.d/quorate-backports.sources

# The version of an installed package without its epoch; nothing for one that is not installed.
version() {
    dpkg-query -W -f '${Status}|${Version}' "$1" 2>/dev/null | sed -n 's/^.* ok installed|\([0-9]*:\)\{0,1\}//p'
}

old_emulator() {
    local found
    found=$(version "$1")
    [ -z "$found" ] || dpkg --compare-versions "$found" lt "$emulator_wanted"
}

# A source that does not answer is no reason to stop: the other lists are as new as they can be.
update() { $sudo apt-get update -qq || log "not every list of packages could be read anew; going on" >&2; }

# All at once, so that apt chooses versions that fit together and fit what is there.
install() { $sudo ./without-services env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends --no-remove "$@" >/dev/null; }

know_backports() {
    if ! apt-cache policy | grep bookworm-backports >/dev/null; then
        printf '%s\n' 'Types: deb' 'URIs: http://deb.debian.org/debian' 'Suites: bookworm-backports' 'Components: main' \
            'Signed-By: /usr/share/keyrings/debian-archive-keyring.gpg' | $sudo tee "$backports" >/dev/null
        update
        if ! apt-cache policy | grep bookworm-backports >/dev/null; then
            $sudo rm -f "$backports"
            return 1
        fi
    fi
}

if ! command -v cargo >/dev/null; then
    log "cargo is missing; install Rust 1.100 or newer first (https://rustup.rs)" >&2
    exit 1
fi

. "${OS_RELEASE:-/etc/os-release}"
for group in $groups; do
    grep -qxF "[$group]" packages.txt || { log "jepsen/lab/packages.txt has no group $group; name one of its sections" >&2; exit 2; }
done
mapfile -t wanted < <(sed 's/#.*//; /^[[:space:]]*$/d' packages.txt |
    awk -F '[][]' -v groups="$groups" '/^\[/ { selected = index(groups, " " $2 " "); next } selected')
# What is missing, and what is there but too old for the lab.
missing=()
older=()
for package in "${wanted[@]}"; do
    if [ -z "$(version "$package")" ]; then
        missing+=("$package")
    elif [[ $package == qemu-* && ${VERSION_CODENAME:-} == bookworm ]] && old_emulator "$package"; then
        older+=("$package")
    fi
done
all=("${missing[@]}" "${older[@]}")
lacks_nextest() { [[ $groups == *" test "* ]] && ! cargo nextest --version >/dev/null 2>&1; }

if [ -n "${DRY_RUN:-}" ]; then
    log "Debian packages to install, with their services left off: ${all[*]:-none}"
    if lacks_nextest; then log "to install with cargo: cargo-nextest"; fi
    exit
fi

# The lab fetches kernels by name: the list of packages must be there even when nothing is missing.
if [ "${#all[@]}" -gt 0 ] || [ -z "$(apt-cache depends linux-image-cloud-amd64 2>/dev/null)" ]; then
    update
fi
if [ "${#all[@]}" -gt 0 ]; then
    log "installing Debian packages: ${all[*]}"
    if [[ "${all[*]}" != *@(qemu-|libguestfs0)* || ${VERSION_CODENAME:-} != bookworm ]]; then
        install "${all[@]}"
    # The emulator's packages are built together, so all come from one release. Asked for one by one (PACKAGE/RELEASE), what they
    # depend on would still come from the older one.
    elif ! know_backports || ! install --target-release bookworm-backports "${all[@]}"; then
        log "the newer emulator cannot be had: the lab goes on with the older one, which stops hosts now and then" >&2
        [ "${#missing[@]}" = 0 ] || install "${missing[@]}"
    fi
fi
for package in "${wanted[@]}"; do
    if [ -z "$(version "$package")" ]; then
        log "$package is not installed, and apt did not say why; see what \`apt-get install $package\` prints" >&2
        exit 1
    fi
done
if lacks_nextest; then
    log "installing cargo-nextest (a few minutes, once)"
    cargo install --locked --quiet cargo-nextest
fi
