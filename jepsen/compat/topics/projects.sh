# shellcheck shell=bash
# Projects with their members, grants and quotas, and the other site objects of feature level 13. make-site calls
# make_projects, and check calls check_projects.

: "${site:?}" "${images:?}"

as_paula() { with_token "$site/tokens/paula" "$@"; }

make_projects() { # TOKEN_DIRECTORY
    q network create shared --subnet 10.53.0.0/24 --encrypt off
    q security-group create baseline
    q network set shared --require-group baseline

    q project create store --description 'für den Laden' --cluster Default --domain data --network shared \
        --repository vault --vcpus 4 --memory 1GiB --storage 32MiB
    q project set store --rename shop
    q project create finance --cluster Default --domain data
    q project create former
    q project delete former
    q user create paula --group developers
    q role grant admin --group developers --project shop
    q role grant viewer --user erin --project finance
    q user token paula --ttl 3650d 2>/dev/null >"$1/paula"

    with_token "$1/paula" vm create shop-web --firmware bios --memory 32MiB --size 1MiB --storage data \
        --nic id=net0,network=shared,group=baseline
    with_token "$1/paula" security-group create shop-rules
    with_token "$1/paula" template create shop-web shop-base
    q --project finance vm create payroll --firmware bios --memory 32MiB --size 1MiB --storage data
    q disk create assigned --size 1MiB --storage data
    q disk create released --size 1MiB --storage data
    q project assign shop disk/assigned disk/released
    q project release shop disk/released

    # No machine has this port, and the VM never starts.
    q device-mapping create stick --device h1,usb-port=99-1 --grant shop --description 'license key'
    q vm create licensed --machine q-bios-3 --memory 32MiB --cdrom none --usb-device stick,id=key
}

post_external_event() {
    rest /external-events -d '{"origin":"monitor","message":"Lüfter defekt","custom_id":7,"vm":"least"}'
}

make_site_settings() {
    post_external_event
    rest /vm-imports/00000000-0000-4000-8000-000000000014 -X PUT -d '{"name":"incoming","phase":"creating",
        "source":"https://engine.example.com/ovirt-engine/api","progress":"{}","summary":"1 of 2 disks","revision":0}'
    # This cluster has no host that could be powered off.
    q cluster set east1 --power-off-idle-hosts true --hosts-in-reserve 2
    # The short lease of `fast` would pause guests on a busy test machine.
    q site set --failover-profile fast
    q site set --failover-profile default
}

member_sees_only_her_project() {
    prints "['shop-web']" '[vm["name"] for vm in a["items"]]' as_paula vm list &&
        as_paula --dry-run vm set shop-web --vcpus 2 && ! as_paula --dry-run vm set payroll --vcpus 2
}
project_quota_is_enforced() {
    as_paula --dry-run vm set shop-web --vcpus 3 && is_rejected quota as_paula --dry-run vm set shop-web --vcpus 5
}
project_uses_only_its_domains() {
    q --project shop --dry-run disk create probe --size 1MiB --storage data &&
        is_rejected shop q --project shop --dry-run disk create probe --size 1MiB --storage own
}

check_projects() {
    is "a member sees and changes only the VMs of her project" member_sees_only_her_project
    is "a quota still limits its project" project_quota_is_enforced
    is "a project uses only the domains that it was granted" project_uses_only_its_domains
    is "a network still requires its security group" \
        is_rejected baseline q --dry-run vm nic shop-web net0 --groups shop-rules
    is "the ID of an external event is still taken" is_rejected "custom id" post_external_event
}
