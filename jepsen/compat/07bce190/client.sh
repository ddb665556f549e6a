#!/bin/bash
# A client of Quorate, written by its manual. `make-site` keeps it with what it made, and `check` runs it against later programs: a line
# for each thing that it does, and exit code 1 when one of them is not as the manual said.
# It is given $bin, $QUORATE_SOCKET, $kvm, $images, $tokens (texts of API tokens), $ca and $cursor (of an event that is stored).
set -uo pipefail
failed=0 answer=
errors=$tokens/errors

verdict() { # GOOD WHAT WHY
    local why=${3:0:300}
    why=${why//$'\n'/ }
    if [ "$1" = yes ]; then echo "ok   client: $2"; else echo "FAIL client: $2: $why"; failed=1; fi
}
# does CODE WHAT COMMAND...: the command ends with this exit code; $answer is what it wrote.
does() {
    local code=0 good=no
    answer=$("${@:3}" 2>"$errors") || code=$?
    [ $code != "$1" ] || good=yes
    verdict $good "$2" "exit code $code, not $1: $answer $(cat "$errors")"
}
# says WHAT EXPRESSION: true of the JSON `a` that was answered.
says() {
    local good=no why
    why=$(python3 -c 'import json, sys; a = json.load(sys.stdin); sys.exit(not eval(sys.argv[1]))' "$2" 2>&1 <<<"$answer") && good=yes
    verdict $good "$1" "not so: $2 $(tail -n 1 <<<"$why") in $answer"
}
field() { python3 -c "import json, sys; print(json.load(sys.stdin)$1)" <<<"$answer"; }
q() { timeout 60 "$bin/quorate" "$@"; }
# api CODE WHAT PATH [CURL'S OPTIONS]: by the Unix socket, with this HTTP status.
api() { http "$1" "$2" "http://hostd$3" --unix-socket "$QUORATE_SOCKET" "${@:4}"; }
# remote CODE WHAT PATH TOKEN [CURL'S OPTIONS]: the same by TLS, as the bearer of a token.
remote() { http "$1" "$2" "https://192.0.2.12:7443$3" --cacert "$ca" -H "authorization: Bearer $(cat "$tokens/$4")" "${@:5}"; }
http() {
    local status good=no
    # 503 says that another moment will do.
    status=$(curl -sS --max-time 20 --retry 5 --retry-delay 1 -o "$errors.body" -w '%{http_code}' "${@:4}" "$3" 2>"$errors")
    answer=$(cat "$errors.body" 2>/dev/null)
    [ "$status" != "$1" ] || good=yes
    verdict $good "$2" "status $status, not $1: $answer $(cat "$errors")"
}

# -- definitions
# The guest migrates, so its disks are on a shared domain.
for disk in client-boot client-extra; do does 0 "disk create $disk" q disk create $disk --size 8MiB --storage data; done
does 0 "vm create" q vm create client --kernel "$images/kernel" --memory 128MiB --cmdline console=ttyS0 \
    --disk id=root,path=disk:client-boot -o json
says "a write answers with its seq and an id" 'a["seq"] > 0 and len(a["id"]) == 36'
does 1 "vm create of a name that is taken" q vm create client --kernel "$images/kernel"
does 2 "an option that nobody knows" q vm create client --colour blue
does 3 "vm show of nobody" q vm show nobody
does 4 "no hostd to be reached" q --socket "$images/no.sock" vm list
does 0 "vm change" q vm change client --rename client-2 --on-panic reset --cpu-weight 200 --migrate-downtime 500
does 0 "vm show" q vm show client-2 -o json
says "what was changed is changed, and the rest stays" \
    'a["item"]["spec"]["on_panic"] == "reset" and a["item"]["spec"]["memory_mib"] == 128 and a["item"]["status"] == "Down"'
does 0 "vm create from YAML" q vm create --file - <<T
name: client-yaml
spec:
  kernel: $images/kernel
  disks:
    - {id: root, path: $images/yaml.qcow2, format: qcow2, on_error: enospc, rate_limit: {iops: 2000, burst_iops: 8000}}
T
does 0 "vm plug" q vm plug client-yaml --disk "id=data,path=$images/yaml.raw,on-error=report" --nic id=lan,bridge=br0 --wait
does 0 "vm unplug" q vm unplug client-yaml root --wait
does 0 "vm list" env QUORATE_OUTPUT=json "$bin/quorate" vm list
says "the devices are as asked for" \
    '[[d["id"] for d in v["spec"]["disks"] + v["spec"]["nics"]] for v in a["items"] if v["name"] == "client-yaml"] == [["data", "lan"]]'
does 0 "vm delete" q vm delete client-yaml

# -- a guest
if [ "$kvm" = yes ]; then
    does 0 "vm start --wait" q vm start client-2 --wait --timeout 30s
    does 0 "vm console" q vm console client-2 --for 1s </dev/null
    verdict "$([[ $answer == *up* ]] && echo yes)" "the console shows what the guest wrote" "$answer"
    does 0 "vm plug of a VM that runs" q vm plug client-2 --disk id=data,path=disk:client-extra --wait --timeout 30s
    does 0 "vm memory" q vm memory client-2 64MiB
    does 0 "vm pause" q vm pause client-2
    does 0 "vm resume" q vm resume client-2
    does 0 "vm migrate" q vm migrate client-2 --wait --timeout 30s
    does 0 "vm suspend" q vm suspend client-2 --wait --timeout 30s
    does 0 "vm start of a VM that sleeps" q vm start client-2 --wait --timeout 30s
    does 0 "why" q why client-2 -o json
    says "why names the hosts that were considered" 'a["item"]["placement"]["considered"] >= 1'
    does 0 "vm stop" q vm stop client-2 --wait --timeout 30s
    does 0 "vm show" q vm show client-2 -o json
    says "the guest powered itself off" 'a["item"]["last_exit"]["reason"] == "guest_powered_off"'
    does 0 "vm start" q vm start client-2 --wait --timeout 30s
    does 5 "--wait gives up on a disk that the guest keeps" q vm unplug client-2 root --wait --timeout 1s
    does 0 "vm stop --power-off" q vm stop client-2 --power-off --wait --timeout 30s
fi

# -- the site
does 0 "host set" q host set h3 --failure-domain rack9 --spm-priority 3
does 0 "cluster set" q cluster set Default --migrate-bandwidth 200 --migrate-downtime 500
does 0 "site set" q site set --voters 3
does 0 "status" q status -o json
says "status tells leader, voters and alarms" \
    'a["member"]["leader_name"] and len(a["member"]["voters"]) == 3 and type(a["member"]["alarms"]) is list'
does 0 "spm" q spm
does 0 "state digest" q state digest -o json
does 0 "completion" q completion bash
does 0 "token create" q token create --purpose viewer --ttl 1h --note client
printf '%s\n' "$answer" >"$tokens/new"
remote 200 "the text on stdout is a token, and no more" /v1/status new
does 0 "token list" q token list -o json
says "its note is there" 'a["items"][-1]["note"] == "client" and a["items"][-1]["status"] == "valid"'
does 0 "token revoke" q token revoke "$(field '["items"][-1]["id"]')"
remote 401 "a token that is revoked is refused" /v1/status new

# -- events
does 0 "events --after" q events --after "$cursor" --entity vm/client-2 --kind VmRenamed --actor root@host/1 -o json
says "an event is a line of JSON" 'a["kind"] == "VmRenamed" and a["data"]["name"] == "client-2" and a["cursor"].startswith("qrc1.")'
does 124 "events --follow" timeout 2 "$bin/quorate" events --follow --from state -o json
api 200 "the stream" "/v1/events?follow=false&from=oldest&kind=VmRenamed" -H "last-event-id: $cursor"
verdict "$(grep -q '^id: qrc1' <<<"$answer" && grep -qzP '\nevent: event\n(.|\n)*\nevent: end\n' <<<"$answer" && echo yes)" \
    "the stream has ids, events and an end" "$answer"
rare=EventsTrimmed,FeatureLevelActivated,SiteRecovered,VmObservedGuest,VmObservedDiskFault,SuspensionAborted
api 200 "the kinds of events that are rare" "/v1/events?follow=false&kind=$rare"
api 400 "a parameter that nobody knows" "/v1/events?colour=blue"
says "a problem has a type, a title, a status and a detail" \
    'a["type"] == "urn:quorate:problem:unknown-parameter" and a["status"] == 400 and a["title"] and a["detail"]'

# -- the API
definition="{\"name\":\"client-api\",\"spec\":{\"kernel\":\"$images/kernel\",\"vcpus\":2}}"
api 200 "POST with an idempotency key" /v1/vms -H 'idempotency-key: client' -d "$definition"
first=$answer
api 200 "the same once more" /v1/vms -H 'idempotency-key: client' -d "$definition"
verdict "$([ "$answer" = "$first" ] && echo yes)" "it is done once" "$first, then $answer"
api 409 "the same key for something else" /v1/vms -H 'idempotency-key: client' -d '{"name":"client-other","spec":{"kernel":"/a"}}'
says "that is an idempotency conflict" 'a["type"] == "urn:quorate:problem:idempotency-conflict"'
seq=$(answer=$first field '["seq"]')
remote 200 "GET on another host, not before this seq" "/v1/vms/client-api?min_seq=$seq" viewer
says "a read answers with its seq and an item" 'a["applied_seq"] >= '"$seq"' and a["item"]["spec"]["vcpus"] == 2'
remote 200 "PATCH as an administrator" /v1/vms/client-api admin -X PATCH -d '{"run_strategy":"Halted","spec":{"vcpus":3}}'
remote 403 "PATCH as one who may look" /v1/vms/client-api viewer -X PATCH -d '{}'
remote 401 "an old token that was revoked" /v1/status revoked
remote 401 "an old token that has expired" /v1/status expired
remote 200 "GET of all, linearizable" "/v1/vms?consistency=linearizable" viewer
says "the change is seen" '[v["spec"]["vcpus"] for v in a["items"] if v["name"] == "client-api"] == [3]'
remote 200 "DELETE" /v1/vms/client-api admin -X DELETE
api 404 "what is gone is not found" /v1/vms/client-api
api 200 "healthz" /healthz
verdict "$([ "$answer" = ok ] && echo yes)" "it says ok" "$answer"

# -- a browser
page() { http "$1" "$2" "https://192.0.2.12:7443$3" --cacert "$ca" -b "$tokens/cookies" -c "$tokens/cookies" "${@:4}"; }
own=(-H 'sec-fetch-site: same-origin' -H 'content-type: application/json')
page 200 "a browser signs in with a token" /v1/session "${own[@]}" -d "{\"secret\":\"$(cat "$tokens/admin")\"}"
says "it is told who it is" 'a["purpose"] == "admin" and a["can_sign_out"] and a["name"] and a["expires"]'
page 200 "its cookie counts for the page" /v1/vms "${own[@]}"
page 403 "and for no other" /v1/vms -H 'sec-fetch-site: same-site'
page 204 "it signs out" /v1/session "${own[@]}" -X DELETE
page 401 "and is nobody then" /v1/session "${own[@]}"

for topic in "$(dirname "$0")"/client/*.sh; do . "$topic"; done

export QUORATE_SERVER=https://192.0.2.11:7443,https://192.0.2.13:7443 QUORATE_CA=$ca QUORATE_TOKEN_FILE=$tokens/viewer
does 0 "quorate over the network" q host list
does 1 "quorate as one who may look" q vm delete client-2
does 0 "quorate as an administrator" q --token-file "$tokens/admin" vm delete client-2

exit $failed
