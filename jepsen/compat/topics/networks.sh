# shellcheck shell=bash
# Networks, security groups, MAC pools and inbound access. make-site calls make_networks, and check calls check_networks.
#
# The hosts share one network namespace, so no guest runs on these networks. None is named `default`, which would give
# every new VM a NIC, and none is encrypted or required, so that no check needs WireGuard or VLANs.

: "${images:?}"

create_vm_with_nics() { # VM OPTION...
    q vm create "$1" --kernel "$images/kernel" --memory 16MiB "${@:2}"
}

# Network roles and the API address need a subnet of the hosts. Must run before the hosts start.
add_host_subnet() {
    # Hosts list their interfaces from sysfs, which shows the network namespace that mounted it.
    mkdir "${site:?}/block"
    mount --bind /sys/devices/virtual/block "$site/block"
    mount -t sysfs -o ro sysfs /sys
    # hostd sets the request size of the loop devices that it attaches for encrypted volumes.
    mount --bind "$site/block" /sys/devices/virtual/block
    mount -t tmpfs tmpfs /sys/fs/cgroup
    ip link add name hosts up type veth peer name switch
    ip link set switch up
    ip address add 203.0.113.1/25 dev hosts
}

# The cluster needs a host now, and must have none later: the subnet does not exist during a check.
make_network_roles() { # CLUSTER
    local role
    for role in migration display storage; do within 60 q network role set $role 203.0.113.0/25 --cluster "$1"; done
}

make_networks() {
    q network create front --subnet 10.50.0.0/24 --mtu 1390 --encrypt off
    q network set front --ipv6 on --allow 192.0.2.20 --allow 203.0.113.0/28
    q network create back --subnet 10.51.0.0/28 --nat off --encrypt off
    q network create former --subnet 10.52.0.0/24 --encrypt off
    q network delete former
    q network create office --uplink br-office
    q network create lan20 --vlan 20 --uplink bond0 --uplink h2=bond1 --mtu 9000
    q network profile set office router --filter vlan --trunk 10,20-29
    q network profile set office open --filter none
    q network mac-pool set 56:6f:00:00:00:00-56:6f:00:00:00:ff --cluster team

    q security-group create web
    q security-group allow web in tcp 80,443 from 203.0.113.0/24
    q security-group allow web in udp 5000-5010
    q security-group allow web in icmp
    q security-group create db --no-outbound
    q security-group allow db in tcp 5432 from group web
    q security-group create former
    q security-group delete former

    create_vm_with_nics net-web --nic id=net0,network=front,group=web,rate-in=100Mbit --nic id=net1,network=back
    create_vm_with_nics net-db --nic id=net0,network=front,ip=10.50.0.50
    q vm nic net-db net0 --groups db --rate-out 20Mbit
    create_vm_with_nics net-router --cluster team --nic id=net0,network=office,profile=router \
        --nic id=net1,network=lan20,mirror=on
    q vm link net-router net0 down
    create_vm_with_nics net-former --nic id=net0,network=front
    q network forward create 9022 net-former:22
    q vm delete net-former

    q network forward create 9080 net-web/net0:80
    q network forward create udp/5000 net-web/net0
    q network floating range set office 198.51.100.100-198.51.100.119 --subnet 198.51.100.0/24 --gateway 198.51.100.1
    q network floating create net-db
    q network floating create --ip 198.51.100.110
    q site address set 203.0.113.10:443
}

blocked_steps_are() { # COUNT PORT
    prints "$1" 'sum(s["verdict"] == "blocked" for s in a["item"]["steps"])' q network explain net-web/net0 "net-db:$2"
}
# Two steps are blocked because the VMs are stopped.
security_groups_apply() { blocked_steps_are 2 5432 && blocked_steps_are 3 22; }

# A deleted VM had 10.50.0.3, and net-router has the first two MAC addresses.
allocation_continues() {
    create_vm_with_nics net-next --cluster team --nic id=net0,network=front &&
        prints "('10.50.0.4', '56:6f:00:00:00:02')" \
            'a["item"]["addresses"][0]["ip"], a["item"]["spec"]["nics"][0]["mac"]' q vm show net-next
}

check_networks() {
    is "security groups still allow and block" security_groups_apply
    is "IP and MAC addresses continue after those that were assigned" allocation_continues
    is "an assigned address is still taken" \
        is_rejected 10.50.0.50 create_vm_with_nics net-twin --nic id=net0,network=front,ip=10.50.0.50
}
