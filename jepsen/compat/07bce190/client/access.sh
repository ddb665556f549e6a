# shellcheck shell=bash
# Users, roles and directories. Sourced by client.sh.

: "${tokens:?}"

does 0 "user set" q user set frank --password-file - --full-name 'Frank Li' --group testers <<<"a long password"
does 0 "user list" q user list -o json
says "the user has a group and a password" \
    '[(u["groups"], u["has_password"]) for u in a["items"] if u["name"] == "frank@local"] == [(["testers@local"], True)]'
does 0 "user token" q user token frank --ttl 1h
printf '%s\n' "${answer?}" >"$tokens/frank"
does 0 "role grant" q role grant viewer --group testers --vm client-2
remote 200 "a user lists VMs" "/v1/vms?consistency=linearizable" frank
says "the list has only the VM of the role" '[v["name"] for v in a["items"]] == ["client-2"]'
remote 403 "a viewer cannot start the VM" /v1/vms/client-2/start frank -d '{}'
api 200 "PUT of a role" /v1/roles -X PUT -d '{"role":"operator","user":"frank","vm":"client-2"}'
does 0 "role list --vm" q role list --vm client-2 -o json
says "the role is listed" '[r["role"] for r in a["items"] if r.get("user") == "frank@local"] == ["operator"]'
does 0 "role revoke" q role revoke --user frank --vm client-2
page 200 "sign-in with a password" /v1/session/password "${own[@]?}" \
    -d '{"directory":"local","user":"frank","password":"a long password"}'
says "the session belongs to the user" 'a["name"] == "frank@local" and a["can_change_password"]'
page 200 "the sign-in methods" /v1/session/ways "${own[@]}"
says "all directories are offered" 'a["password"] == ["corp", "local"] and a["oidc"] == ["sso"]'
api 200 "PATCH of a user" /v1/users/frank -X PATCH -d '{"disabled":true}'
api 200 "events by actor" "/v1/events?follow=false&from=oldest&actor=user/frank@local"
does 0 "user remove" q user remove frank
does 0 "directory set-oidc" q directory set-oidc client --issuer https://127.0.0.1:8443 --client-id quorate \
    --ca-file "$tokens/../mocks/ca.pem"
does 0 "directory remove" q directory remove client
