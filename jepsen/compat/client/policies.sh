# shellcheck shell=bash
# Fencing, scheduling and webhooks. Sourced by client.sh.

: "${tokens:?}"

does 0 "fencing arm" q fencing arm
does 0 "fence-device create" q fence-device create h3 client --agent fence_compat --option plug=h3 --order 3 \
    --password-file - <<<"a wrong password"
does 1 "fence-device test with a device that fails" q fence-device test h3
does 0 "fence-device delete" q fence-device delete h3 client
does 0 "fence-device test" q fence-device test h3
does 0 "host power on" q host power h3 on --wait --timeout 50s
does 0 "host show" q host show h3 -o json
says "a fence device shows only the names of its secrets" 'a["item"]["fence_devices"][0]["secrets"] == ["password"]'

does 0 "host set --label" q host set h2 --label client
does 0 "vm change --label" q vm change client-2 --label client --priority low --eviction migrate-or-restart
does 0 "affinity create" q affinity create client --hosts prefer-together --vm client-2 --host h2
does 0 "affinity change" q affinity change client --priority 70 --add-host h3
does 0 "affinity list" q affinity list -o json
says "the group is changed" \
    '[(g["priority"], g["hosts"]) for g in a["items"] if g["name"] == "client"] == [(70, ["h2", "h3"])]'
does 0 "affinity violations" q affinity violations
does 0 "simulate start" q simulate start client-2 -o json
says "the rehearsal has the VM" '[v["name"] for v in a["vms"]] == ["client-2"]'
does 0 "simulate host-failure" q simulate host-failure h3
does 0 "simulate maintenance" q simulate maintenance h3
does 0 "affinity remove" q affinity remove client

api 200 "PUT of a webhook" /v1/webhooks/client -X PUT \
    -d '{"url":"http://127.0.0.1:8080/hidden","kinds":["SiteRecovered"],"secret":"0123456789abcdef"}'
does 0 "webhook list" q webhook list -o json
says "the list hides the path of the address" \
    '["hidden" in w["url"] for w in a["items"] if w["name"] == "client"] == [False]'
does 0 "webhook resend" q webhook resend client --after 3
does 0 "webhook remove" q webhook remove client
