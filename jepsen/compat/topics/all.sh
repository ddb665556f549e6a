# shellcheck shell=bash source=/dev/null
# Everything that packs have from release 6b0a5d2 on. Sourced by make-site and check, after site.sh.

: "${here:?}"

# Prints a Python expression of the JSON `a` on standard input.
json() { python3 -c 'import json, sys; a = json.load(sys.stdin); print(eval(sys.argv[1]))' "$1"; }

# The expression has this value for the JSON output of a `quorate` command.
prints() { # VALUE EXPRESSION COMMAND...
    local actual
    actual=$("${@:3}" -o json | json "$2") || return
    [ "$actual" = "$1" ] || { echo "$2 is $actual, not $1" && return 1; }
}

# The command fails, and its message has this word.
is_rejected() { # WORD COMMAND...
    local output
    output=$("${@:2}" 2>&1) && echo "accepted: $output" && return 1
    echo "$output"
    grep -qiF "$1" <<<"$output"
}

rest() { # PATH CURL_OPTION...
    curl -sS --fail-with-body --unix-socket "$QUORATE_SOCKET" "${@:2}" "http://hostd/v1$1"
}

. "$here/mocks/start.sh"
. "$here/topics/access.sh"
. "$here/topics/policies.sh"
. "$here/topics/guests.sh"
. "$here/topics/contents.sh"
. "$here/topics/storage.sh"
. "$here/topics/clusters.sh"
. "$here/topics/networks.sh"
. "$here/topics/accounts.sh"
. "$here/topics/backups.sh"
. "$here/topics/ovirt.sh"
. "$here/topics/projects.sh"
. "$here/topics/topologies.sh"
. "$here/topics/guest-secrets.sh"
. "$here/topics/disk-sources.sh"
. "$here/topics/ledger.sh"
. "$here/topics/encryption.sh"
. "$here/topics/machines.sh"
