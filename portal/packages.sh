# Sourced by build, lint and test, in this folder: installs what package-lock.json names, where that is not there yet.

# Why the portal cannot be made here; nothing when it can.
obstacle() {
    local version
    command -v npm >/dev/null || { echo "npm is missing: install Node.js 26 or newer (https://nodejs.org)"; return; }
    version=$(node --version)
    [ "$(printf '%s\n' v26 "$version" | sort -V | head -n 1)" = v26 ] || echo "Node.js is $version: 26 or newer is needed"
}

packages() {
    local stamp=node_modules/.of-lock-file
    cmp -s package-lock.json $stamp || { npm ci --ignore-scripts --no-audit --no-fund --loglevel=error >&2 && cp package-lock.json $stamp; }
}
