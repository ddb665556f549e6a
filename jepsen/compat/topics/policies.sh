# shellcheck shell=bash
# Fence devices, scheduling rules and webhooks. make-site calls make_policies, and check calls check_policies.

: "${site:?}" "${mocks:?}" "${images:?}"

make_policies() {
    local host
    for host in h2 h3; do
        q fence-device create $host bmc --agent fence_compat --option plug=$host --option username=admin \
            --password-file "$mocks/fence-$host.secret"
    done
    q fence-device create h2 pdu --agent fence_compat --option plug=h2 --order 2 --password-file "$mocks/fence-h2.secret"
    q fence-device create h1 former --agent fence_compat --option plug=h1
    q fence-device delete h1 former

    q host set h1 --label ssd --label gpu
    q cluster set Default --policy vm-evenly-distributed --memory-overcommit 150 --cpu-overcommit 4000 --ha-reservation true
    q vm create picky --kernel "$images/kernel" --memory 16MiB --priority high --label ssd --eviction restart \
        --probe agent --probe tcp://192.0.2.5:22 --probe http://192.0.2.5/healthz
    q affinity create apart --vms apart --vm words-0 --vm words-1 --priority 80
    q affinity create together --vms together --hosts prefer-apart --vm words-2 --vm words-3 --host h1
    q affinity create pinned --hosts together --vm least --host h2 --host h3
    q affinity change pinned --remove-host h3 --vms prefer-together
    q affinity create former --vms prefer-apart --vm least
    q affinity remove former

    q webhook set signed http://127.0.0.1:8080/signed --kind VmRenamed,HostFenced --secret-file "$mocks/signed.secret"
    q webhook set cloud http://127.0.0.1:8080/cloud --kind VmRenamed --cloud-events 2>/dev/null |
        grep -Ex '[A-Za-z0-9_-]{32,}' >"$mocks/cloud.secret"
    q webhook set traps "snmp://$(secret snmp)@127.0.0.1:1162" --kind VmRenamed
    q webhook set mail 'smtps://user:password@127.0.0.1?to=ops@example.com&from=site@example.com' --kind SiteRecovered
    q webhook set former http://127.0.0.1:8080/signed --kind SiteRecovered --secret-file "$mocks/signed.secret"
    q webhook remove former
    webhooks_deliver made
    q webhook resend signed --after 3
}

fence_devices_report_on() { # HOST DEVICE_COUNT
    local report
    report=$(q fence-device test "$1" -o json)
    echo "$report"
    [ "$(grep -ci '"on"' <<<"$report")" = "$2" ]
}

# The mocks log a delivery only if its signature or community is right.
webhooks_deliver() { # NEW_VM_NAME
    local line
    q vm create notifier --kernel "$images/kernel" && q vm change notifier --rename "$1" || return
    for line in "signed application/json VmRenamed $1" "cloud application/cloudevents+json VmRenamed $1" "snmp trap"; do
        within 30 grep -Fx "$line" "$site/deliveries" || { echo "not delivered: $line" && q webhook list && return 1; }
    done
    q vm delete "$1"
}

# A host's preflight check follows the placement rules, so without KVM its rejection shows that the rules allow the host.
would_start_on() { # VM HOST
    local response
    if response=$(q --dry-run vm start "$1" --host "$2" -o json 2>&1); then
        grep -q VmPermitGranted <<<"$response"
    else
        [ "${kvm:?}" = no ] && grep -q "$2: cannot open /dev/kvm" <<<"$response"
    fi
}
is_restricted_to() { # VM HOST OTHER_HOST
    would_start_on "$1" "$2" && ! would_start_on "$1" "$3"
}

check_policies() {
    is "the passwords of h2's fence devices decrypt" fence_devices_report_on h2 2
    is "the password of h3's fence device decrypts" fence_devices_report_on h3 1
    is "webhook addresses and secrets decrypt, and events are delivered" webhooks_deliver checked
    is "an affinity group still restricts placement" within 30 is_restricted_to least h2 h3
    is "a label still restricts placement" within 30 is_restricted_to picky h1 h2
}

runs_elsewhere() { # VM HOST
    q vm show "$1" -o json | json 'a["item"]["status"] == "Up" and a["item"]["host_name"] != "'"$2"'"' | grep -x True
}

# State that exists only while a guest runs or an operator works, so that the Raft snapshot has those variants too.
make_transient_state() {
    if has_kvm; then make_transient_guests; fi
    q host power h2 on --wait
    q fence-device create h1 failing --agent fence_compat --option plug=h1 --password-file "$mocks/fence-h1.secret"
    q fence-device test h1
    echo changed >"$mocks/fence-h1.secret"
    is_rejected failing q fence-device test h1
    q fencing disarm
}

make_transient_guests() {
    q vm create evacuated --kernel "$images/kernel" --memory 16MiB
    start evacuated --host h3
    q host maintenance h3 --wait
    q host activate h3 --wait
    truncate -s 1M "$images/busy.raw"
    q vm create busy --kernel "$images/kernel" --memory 128MiB --disk "id=root,path=$images/busy.raw"
    start busy --host h1
    q vm memory busy 64MiB
    # This guest never releases a device, so the unplug stays pending.
    q vm hotunplug busy root --no-wait
    q vm pause busy
}
