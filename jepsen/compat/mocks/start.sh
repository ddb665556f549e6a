# shellcheck shell=bash
# The external systems of a site: fence devices, webhook receivers, an image server, an OpenID Connect provider and an
# LDAP server. They exist only in the namespaces of site.sh. Their secrets and certificates are in $mocks, which is part of
# the pack.

: "${site:?}" "${here:?}"
mocks=$site/mocks
ldap_base=dc=example,dc=com

secret() { cat "$mocks/$1.secret"; }

make_mock_secrets() {
    local name
    mkdir -p "$mocks"
    for name in fence-h1 fence-h2 fence-h3 signed snmp oidc ldap-reader ldap-bob alice images chap; do
        openssl rand -hex 16 >"$mocks/$name.secret"
    done
    local request=(openssl req -x509 -newkey rsa:2048 -nodes -days 36500)
    "${request[@]}" -subj /CN=ca -keyout "$site/mock-ca.key" -out "$mocks/ca.pem" 2>/dev/null
    "${request[@]}" -subj /CN=server -keyout "$mocks/server.key" -out "$mocks/server.pem" -CA "$mocks/ca.pem" \
        -CAkey "$site/mock-ca.key" -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE 2>/dev/null
}

has_slapd() { [ -x /usr/sbin/slapd ]; }

# The entryUUID is fixed because the first sign-in binds a user name to it.
ldap_user() { # NAME NUMBER
    printf '%s\n' "dn: uid=$1,$ldap_base" "objectClass: inetOrgPerson" "uid: $1" "cn: $1 of corp" "sn: $1" \
        "userPassword: $(secret "ldap-$1")" "entryUUID: 00000000-0000-1000-8000-00000000000$2" ""
}

start_slapd() {
    local directory=$site/slapd
    mkdir "$directory"
    cat >"$directory/slapd.conf" <<T
$(printf 'include /etc/ldap/schema/%s.schema\n' core cosine inetorgperson)
modulepath /usr/lib/ldap
moduleload back_mdb
TLSCertificateFile $mocks/server.pem
TLSCertificateKeyFile $mocks/server.key
database mdb
suffix "$ldap_base"
directory $directory
access to * by users read by anonymous auth
T
    {
        printf '%s\n' "dn: $ldap_base" "objectClass: domain" "dc: example" ""
        ldap_user reader 1
        ldap_user bob 2
        printf '%s\n' "dn: cn=Virt Admins,$ldap_base" "objectClass: groupOfNames" "cn: Virt Admins" \
            "member: uid=bob,$ldap_base"
    } | /usr/sbin/slapadd -f "$directory/slapd.conf" || return
    # slapd allocates memory for every descriptor that its limit allows. It detaches once it listens.
    (ulimit -n 1024 && /usr/sbin/slapd -f "$directory/slapd.conf" -h "ldaps://127.0.0.1:1636 ldap://127.0.0.1:1389")
}

start_mocks() {
    # hostd searches fixed directories for fence agents. This mount is private to the namespace.
    mount -t tmpfs -o mode=755 tmpfs /usr/local/sbin && cp "$here/mocks/fence_compat" /usr/local/sbin/ || return
    "$here/mocks/servers.py" "$mocks" >"$site/deliveries" 2>"$site/mocks.log" </dev/null &
    if has_slapd; then start_slapd || return; fi
    within 60 grep -qx ready "$site/deliveries" || { cat "$site/mocks.log" && false; }
}
