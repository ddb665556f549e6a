# shellcheck shell=bash
# Users, groups, roles, directories and sessions. make-site calls make_access, and check calls check_access.

: "${site:?}" "${mocks:?}" "${ldap_base:?}"

# Posts as the portal does. Each user has a host of its own, because a host limits sign-ins to 10 a minute.
browser_post() { # HOST_NUMBER PATH BODY
    curl -sS --fail-with-body --max-time 60 --retry 3 --cacert "$site/h1/data/identity/ca.pem" -o "$site/response" \
        -H 'sec-fetch-site: same-origin' -H 'content-type: application/json' -d "$3" "https://192.0.2.1$1:7443$2"
    local code=$?
    cat "$site/response"
    return $code
}

# The session on standard input belongs to this user, who has this role on the site.
is_session_of() { # USER ROLE
    local session
    session=$(cat)
    echo "$session"
    [ "$(json 'a["name"], a["purpose"]' <<<"$session")" = "('$1', '$2')" ]
}

password_sign_in() { # HOST_NUMBER DIRECTORY USER PASSWORD
    browser_post "$1" /v1/session/password "{\"directory\":\"$2\",\"user\":\"$3\",\"password\":\"$4\"}"
}
local_user_signs_in() { password_sign_in 1 local alice "$(secret alice)" | is_session_of alice@local user; }
ldap_user_signs_in() { password_sign_in 2 corp bob "$(secret ldap-bob)" | is_session_of bob@corp admin; }
sign_in_is_denied() { # USER PASSWORD HTTP_STATUS
    grep "error: $3" < <(password_sign_in 1 local "$1" "$2" 2>&1)
}

oidc_user_signs_in() {
    local common='"directory":"sso","redirect_uri":"https://192.0.2.13:7443/signed-in"' started nonce verifier
    started=$(browser_post 3 /v1/session/oidc/start "{$common}") || { echo "$started" && return 1; }
    nonce=$(json 'a["url"].split("nonce=")[1].split("&")[0]' <<<"$started")
    verifier=$(json 'a["verifier"]' <<<"$started")
    browser_post 3 /v1/session/oidc "{$common,\"code\":\"$nonce\",\"verifier\":\"$verifier\"}" |
        is_session_of dana@sso viewer
}

as_alice() {
    q --server https://192.0.2.12:7443 --ca "$site/h1/data/identity/ca.pem" --token-file "$site/tokens/alice" "$@"
}
# Without KVM, a start that her role permits is rejected by the host's preflight check.
alice_may_start() { # VM
    local response
    response=$(as_alice --dry-run vm start "$1" 2>&1) && return
    echo "$response"
    [ "${kvm:?}" = no ] && grep -q "cannot open /dev/kvm" <<<"$response"
}
# She has a role on `least` by name, on `new-name` by a group, and on nothing else.
token_has_her_roles() {
    as_alice vm list -o json | json 'sorted(vm["name"] for vm in a["items"])' | grep -Fx "['least', 'new-name']" &&
        alice_may_start least && ! alice_may_start new-name
}

make_access() { # TOKEN_DIRECTORY
    q user set alice --password-file "$mocks/alice.secret" --full-name 'Alice Müller' --group ops,web
    q user set carol --password-file "$mocks/alice.secret" --enabled false
    q user set erin --group builders
    q user set former
    q role grant viewer --user former
    q user remove former
    q user token alice --ttl 3650d --note backup 2>/dev/null >"$1/alice"

    q directory set-ldap corp --url ldaps://127.0.0.1:1636,ldap://127.0.0.1:1389 --base-dn "$ldap_base" \
        --group-base-dn "$ldap_base" --bind-dn "uid=reader,$ldap_base" --secret-file "$mocks/ldap-reader.secret" \
        --user-attribute uid --ca-file "$mocks/ca.pem"
    local oidc=(--issuer https://127.0.0.1:8443 --client-id quorate --ca-file "$mocks/ca.pem")
    q directory set-oidc sso "${oidc[@]}" --secret-file "$mocks/oidc.secret" --scopes 'openid profile groups' \
        --user-claim login --groups-claim realm.roles
    q directory set-oidc former "${oidc[@]}"
    q directory remove former

    q role grant operator --user alice --vm least
    q role grant viewer --group web --vm new-name
    q role grant admin --group builders --cluster Default
    q role grant admin --group 'virt admins@corp'
    q role grant viewer --group auditors@sso
    q role grant admin --user carol
    q role grant admin --user erin --vm least
    q role revoke --user erin --vm least

    local_user_signs_in
    ldap_user_signs_in
    oidc_user_signs_in
}

check_access() {
    is "a user's token has the roles of the user and her groups" token_has_her_roles
    is "a local user signs in with her stored password" local_user_signs_in
    is "a wrong password is denied" sign_in_is_denied alice "not her password" 401
    is "a disabled user is denied" sign_in_is_denied carol "$(secret alice)" 403
    is "the OIDC client secret decrypts, and a user signs in" oidc_user_signs_in
    if has_slapd; then
        is "the LDAP bind password decrypts, and a user signs in" ldap_user_signs_in
    else
        echo "skip the LDAP sign-in: slapd is not installed"
    fi
}
