# shellcheck shell=bash
# Installs pinned development tools into target/tools, from package registries only. Source this file in the
# repository root and call `need_<tool>`; the tool is then on PATH.

tools=$PWD/target/tools
PATH=$tools/bin:$PATH

# install_once NAME VERSION INSTALLER [BINARY]: runs `INSTALLER NAME VERSION PREFIX` unless that version is installed.
install_once() {
    local name=$1 version=$2 installer=$3 binary=${4:-$1}
    local prefix=$tools/$name-$version
    if [ ! -e "$prefix/.installed" ]; then
        echo "installing $name $version into target/tools" >&2
        rm -rf "$prefix"
        mkdir -p "$tools/bin"
        "$installer" "$name" "$version" "$prefix" >&2
        touch "$prefix/.installed"
    fi
    ln -sf "$prefix/bin/$binary" "$tools/bin/$binary"
}

from_conda() { command -v micromamba >/dev/null && micromamba create -q -y -p "$3" --override-channels -c conda-forge "$1=$2"; }

from_pypi() {
    python3 -m venv "$3"
    "$3/bin/pip" install --quiet --disable-pip-version-check "$1==$2"
}

# An unoptimized build takes minutes less, which is more than an optimized tool would save.
from_cargo() {
    cargo install --quiet --locked --debug --config 'profile.dev.debug=false' \
        --config 'profile.dev.package."*".opt-level=0' --root "$3" "$1@$2"
}

# Debian has one version per release, so the pin does not apply. Unpacking the package needs no root.
from_debian() {
    mkdir -p "$3"
    (cd "$3" && apt-get download -qq "$1" && dpkg-deb --extract ./*.deb . && ln -s usr/bin bin)
}

# Of the package `ansible`, only the collection ovirt.ovirt is unpacked: the others have tens of thousands of files.
ovirt_clients() {
    from_pypi ovirt-engine-sdk-python "$2" "$3"
    "$3/bin/pip" install --quiet --disable-pip-version-check ovirt-imageio==2.5.1 ansible-core==2.19.15
    "$3/bin/pip" download --quiet --disable-pip-version-check --no-deps --dest "$3" ansible==12.3.0
    unzip -q -d "$3" "$3"/ansible-*.whl 'ansible_collections/ovirt/*'
}

from_conda_or_cargo() { from_conda "$@" || from_cargo "$@"; }
from_conda_or_debian() { from_conda "$@" || from_debian "$@"; }

# cargo-deny and lychee are the latest on conda-forge. Compiling a later one would add minutes to each run of CI.
need_cargo_deny() { install_once cargo-deny 0.19.0 from_conda_or_cargo; }
need_cargo_semver_checks() { install_once cargo-semver-checks 0.52.0 from_cargo; }
need_lychee() { install_once lychee 0.23.0 from_conda_or_cargo; }
need_mypy() { install_once mypy 2.5.0 from_pypi; }
need_openapi_spec_validator() { install_once openapi-spec-validator 0.9.0 from_pypi; }
need_ovirt_clients() { install_once ovirt-clients 4.6.3 ovirt_clients ovirt-img; }
need_ruff() { install_once ruff 0.17.9 from_pypi; }
need_seaweedfs() { install_once seaweedfs 4.18 from_conda weed; }
need_shellcheck() { install_once shellcheck 0.11.0 from_conda_or_debian; }
