# shellcheck shell=bash
# Custom roles, roles on other objects than VMs and clusters, second factors and the site certificate. make-site calls
# make_accounts, and check calls check_accounts.

: "${site:?}" "${mocks:?}"

with_token() { # TOKEN_FILE ARGUMENT...
    q --server https://192.0.2.11:7443 --ca "$site/h1/data/identity/ca.pem" --token-file "$1" "${@:2}"
}

# The code of RFC 6238 for the current time step, or a later one.
totp_code() { # STEPS_AHEAD
    python3 - "$(secret totp)" "$1" <<'P'
import base64, hmac, sys, time
step = int(time.time()) // 30 + int(sys.argv[2])
mac = hmac.digest(base64.b32decode(sys.argv[1]), step.to_bytes(8, "big"), "sha1")
print(f"{(int.from_bytes(mac[mac[-1] & 15:][:4], 'big') & 0x7FFFFFFF) % 10**6:06}")
P
}

grace_logs_in() { # OPTION...
    XDG_CONFIG_HOME=$site/grace q login --server https://192.0.2.13:7443 --ca "$site/h1/data/identity/ca.pem" \
        --user grace --password-file "$mocks/alice.secret" "$@" </dev/null
}

post_as_grace() { # PATH BODY
    curl -sS --fail-with-body --cacert "$site/h1/data/identity/ca.pem" -H 'content-type: application/json' -d "$2" \
        -H "authorization: Bearer $(cat "$site/grace/quorate/contexts/default/token")" "https://192.0.2.13:7443/v1$1"
}

make_second_factor() {
    grace_logs_in
    post_as_grace /session/totp/secret '{}' | json 'a["secret"]' >"$mocks/totp.secret"
    post_as_grace /session/totp/enable \
        "{\"password\":\"$(secret alice)\",\"secret\":\"$(secret totp)\",\"code\":\"$(totp_code 0)\"}" |
        json 'a["recovery_codes"][0]' >"$mocks/recovery-code.secret"
}

make_site_certificate() {
    openssl req -x509 -newkey rsa:2048 -nodes -days 36500 -subj /CN=virt.example.com -keyout "$site/virt.key" \
        -out "$site/virt.pem" -CA "$mocks/ca.pem" -CAkey "$site/mock-ca.key" -addext basicConstraints=CA:FALSE \
        -addext subjectAltName=DNS:virt.example.com 2>/dev/null
    q site certificate set --cert "$site/virt.pem" --key "$site/virt.key"
}
serves_site_certificate() { # HOST_NUMBER
    curl -sSf --max-time 10 --noproxy '*' --cacert "$mocks/ca.pem" --resolve "virt.example.com:7443:192.0.2.1$1" \
        https://virt.example.com:7443/healthz
}

make_accounts() { # TOKEN_DIRECTORY
    q role custom create helpdesk --permission vm.console --description 'first level'
    q role custom set helpdesk --permission vm.console,vm.snapshot
    q role custom create everything \
        --permission "$(q role custom permissions -o json | json '",".join(p["name"] for p in a["items"])')"
    q role custom create former --permission vm.power
    q role grant former --group support
    q role revoke former --group support
    q role custom delete former

    q user create grace --password-file "$mocks/alice.secret" --group support
    q role grant helpdesk --group support --cluster team
    q role grant everything --user erin --data-center east
    q role grant admin --group builders --data-center east
    q role grant operator --group builders --storage data
    q role grant operator --group builders --template gold
    q role grant operator --group builders --network front
    q role grant operator --group builders --pool lab
    make_second_factor
    q user token grace --ttl 3650d 2>/dev/null >"$1/grace"
    with_token "$1/grace" snapshot create tenant by-grace

    q user create admin --password-file "$mocks/alice.secret"
    q role grant admin --user admin
    q user token admin --ttl 3650d 2>/dev/null >"$1/ovirt"
    with_token "$1/ovirt" token create --purpose operator --ttl 3650d 2>/dev/null >"$1/operator"

    q directory set-filters corp --user-filter '(sn=bob)' --group-filter '(cn=virt*)'
    ldap_user_signs_in
    make_site_certificate
}

custom_role_applies() {
    with_token "$site/tokens/grace" --dry-run snapshot create tenant allowed &&
        is_rejected role with_token "$site/tokens/grace" --dry-run vm set tenant --vcpus 2
}
second_factor_applies() { is_rejected code grace_logs_in && grace_logs_in --code "$(totp_code 1)"; }

check_accounts() {
    is "a custom role has its permissions and no others" custom_role_applies
    is "a TOTP secret decrypts, and its code is required" second_factor_applies
    is "a recovery code is accepted" grace_logs_in --code "$(secret recovery-code)"
    is "the key of the site certificate decrypts" within 30 serves_site_certificate 2
}
