# shellcheck shell=bash
# Routers and the other network state of feature level 13. make-site calls make_topologies, and check calls
# check_topologies. As in networks.sh, no guest runs on these networks.

make_topologies() {
    q network create app --subnet 10.54.1.0/24 --router tiers --encrypt off --ipv6 on --outbound-ipv6 on
    q network create store --subnet 10.54.2.0/24 --router tiers --encrypt off --nat off
    q network set app --outbound-addresses 203.0.113.64-203.0.113.79
    q network dhcp set app --dns 10.54.2.53 --search corp.example --ntp 10.54.2.123 --route 198.51.100.0/24 \
        --boot-server 10.54.2.69 --boot-file pxelinux.0 --uefi-boot-file shim.efi
    q network create lab --layer2 --encrypt off
    q network profile set office tenant --address-filter --isolated
    q --project finance network create finance-net --subnet 10.55.0.0/24 --encrypt off
    q --project shop network create shop-net --subnet 10.55.0.0/24 --encrypt off

    q security-group address-set create blocklist 10.54.1.66 2001:db8::/48
    q security-group create guarded
    q security-group allow guarded in tcp 5432
    q security-group deny guarded in any from set blocklist

    create_vm_with_nics app-1 --nic id=net0,network=app --nic id=net1,network=lab
    create_vm_with_nics app-blocked --nic id=net0,network=app,ip=10.54.1.66
    create_vm_with_nics store-1 --nic id=net0,network=store,group=guarded
    q vm nic app-1 net0 --addresses 10.54.1.100,10.8.0.0/24
    q network forward create udp/10000-10010 app-1/net0
}

blocked_steps_to_store_are() { # COUNT VM
    prints "$1" 'sum(s["verdict"] == "blocked" for s in a["item"]["steps"])' q network explain "$2/net0" store-1:5432
}

check_topologies() {
    # Two steps are blocked because the VMs are stopped.
    is "a router still connects its networks" blocked_steps_to_store_are 2 app-1
    is "a deny rule still blocks its address set" blocked_steps_to_store_are 3 app-blocked
    is "a further address is still taken" \
        is_rejected 10.54.1.100 create_vm_with_nics app-twin --nic id=net0,network=app,ip=10.54.1.100
    is "a forwarded port range is still taken" is_rejected app-1 q network forward create udp/10005 app-blocked
}
