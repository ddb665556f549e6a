//! Reasons about networks, security groups and connectivity checks.

reasons! {
    address_configured_on_host(ip: Word) = "{ip} is in this host's own network configuration; remove it there";
    address_in_use(ip: Word, holder: Cause) =
        "address {ip} is in use by {holder}; choose another, or omit it to get a free one";
    ADDRESS_OF_HOST = "its host's address";
    capture_needs_network(nic: Word, interface: Word) =
        "its NIC {nic} is not on a network; run `tcpdump -ni {interface}` on its host";
    capture_nic_inactive(nic: Word, vm: Word) =
        "it is not running, or its NIC {nic} is not plugged; run `quorate vm start {vm}`";
    CHECK_SKIPPED_HOST_DOWN = "it is down, and was not checked";
    CHECK_UPLINK = "check the cable of its uplink, and the native VLAN of its switch port";
    floating_ip_not_served(why: Cause) = "the floating address is not served: {why}";
    floating_ip_outside_range(ip: Word) =
        "{ip} would be outside its range; first run `quorate network floating delete {ip}`";
    floating_network_missing(network: Word, ip: Word) = "it lacks network {network} for the floating address {ip}";
    floating_range_full(count: Word) = "all {count} floating addresses are in use; delete one, or extend the range";
    frames_arrive_untagged(interface: Word, vlan: Word) =
        "their frames arrive untagged on {interface}, so VLAN {vlan} is the native VLAN of its switch port; make it a \
         tagged VLAN there";
    frames_blocked(hosts: Text, why: Cause) = "it exchanges no frames with {hosts}: {why}";
    frames_blocked_between_switches(hosts: Text) =
        "it exchanges no frames with {hosts}; check the VLANs between their switches";
    frames_in_wrong_vlan(interface: Word, tag: Word, vlan: Word) =
        "their frames arrive on {interface} in VLAN {tag} instead of {vlan}; check the VLANs of its switch port";
    frames_leave_in_native_vlan(tag: Word) =
        "its frames reach other hosts in VLAN {tag}, which is the native VLAN of its switch port; set the native VLAN \
         that the other ports have";
    frames_miss_network(interface: Word) =
        "their frames arrive on {interface}, but do not reach the network; check that {interface} is the uplink or a \
         port of it, and that a VLAN-aware bridge allows the VLAN on that port";
    inbound_needs_nat(network: Word) =
        "its guests have no route for responses; first run `quorate network set {network} --nat on`";
    inbound_rules(vm: Word, why: Cause) = "inbound rules of {vm}: {why}";
    MOVE_NICS_TO_NETWORK = "remove these NICs or move them to another network";
    MOVE_NICS_TO_PROFILE = "remove these NICs or move them to another profile";
    nat_in_use(vms: Text) =
        "the port forwards or floating addresses of {vms} need its NAT; first delete or detach them";
    native_vlans_differ(interface: Word, tag: Word) =
        "their frames arrive on {interface} in VLAN {tag}, so the switch ports have different native VLANs; make VLAN \
         {tag} the native VLAN of its port";
    network_failed(network: Word, why: Cause) = "network {network} failed: {why}";
    network_has_active_guests(settings: Reason, vms: Text) =
        "{settings} cannot change under running or suspended guests; first stop {vms}";
    network_has_floating_ips(ip: Word) = "it has floating addresses, such as {ip}; first detach and delete them";
    network_not_untagged(bridge: Word) = "it is not the untagged network on {bridge} on all hosts; choose another name";
    network_uplink_down(network: Word) = "the uplink of network {network} has no link";
    network_without_nat(network: Word) = "network {network} has no NAT";
    NETWORKS_NOT_REPORTED = "it has not reported the status of its networks yet";
    nic_address_pending(nic: Word) = "NIC {nic} has no address on an overlay network until the VM's next start";
    nic_blocked(usage: Reason, why: Reason) = "{usage}, but {why}";
    NIC_IS_MIRROR = "it only receives mirrored frames";
    NIC_LINK_DOWN = "its link is down";
    nic_network_change_pending(nic: Word, attachment: Text) =
        "its NIC {nic} would come up on {attachment}, because it changes its network or profile only at the next \
         start; stop the VM first, or unplug the NIC and add it again";
    nic_on_bridge(vm: Word, nic: Word, bridge: Word) = "{vm} uses NIC {nic} on bridge {bridge}";
    nic_on_network(vm: Word, nic: Word, network: Word) = "{vm} uses NIC {nic} on network {network}";
    nic_security_group_missing(nic: Word, group: Word) =
        "it does not exist, but NIC {nic} has it; run `quorate security-group create {group}`, or choose other groups \
         with `quorate vm nic`";
    nic_still_on_bridge(nic: Word, bridge: Word) =
        "its NIC {nic} is on the bridge {bridge} until the next start, where nothing can be filtered, limited or \
         mirrored; stop the VM first";
    NIC_VM_DOWN = "the VM is not running";
    object_in_use(usage: Reason) = "it is {usage}";
    on_host(host: Word, why: Cause) = "host {host}: {why}";
    OTHER_NIC_OF_VM = "another NIC of this VM";
    outbound_rules(vm: Word, why: Cause) = "outbound rules of {vm}: {why}";
    OVERLAY_UNREACHABLE = "most hosts cannot be reached over its overlay";
    path_mtu_too_small(mtu: Word, hosts: Text) =
        "frames of {mtu} bytes to or from {hosts} are lost; raise the MTU between their switches";
    port_mtu_too_small(mtu: Word, size: Word) =
        "frames of {mtu} bytes are lost, and the largest probe that passes has {size}; raise the MTU of the host's \
         switch port, or lower the network's";
    PORT_USED_BY_HOST =
        "a program of the host uses that port, so it is not forwarded there; `ss -tulpn` shows the program";
    profile_in_use(profile: Word, usage: Reason) = "its profile {profile} is {usage}";
    profile_not_found(profile: Word, network: Word) =
        "it has no profile {profile}; `quorate network show {network}` lists its profiles";
    REMOVE_GROUP_FROM_NICS = "take it from their NICs with `quorate vm nic`";
    required_network_missing(network: Word) = "it lacks the required network {network}";
    rule_not_found(rule: Text, group: Word) =
        "it has no rule `{rule}`; `quorate security-group show {group}` lists its rules";
    security_group_referenced(rule: Text, group: Word) =
        "the rule `{rule}` of group {group} refers to it; revoke that rule first";
    segment_in_use(network: Word, segment: Cause) =
        "network {network} already has {segment} on this uplink; use that network";
    SEGMENT_UNTAGGED = "the untagged segment";
    SETTING_IPV6 = "its IPv6 addresses";
    SETTING_MTU = "its MTU";
    SETTING_MTU_AND_ENCRYPTION = "its MTU and encryption";
    subnet_full(count: Word, subnet: Word) =
        "all {count} addresses of {subnet} are in use; delete a NIC, or use another network";
    subnet_in_use(vms: Text) =
        "its subnet cannot change while addresses are assigned to {vms}; create another network and move the NICs to \
         it";
    SUBNET_WITHOUT_HOST = "no host that is up has an interface in its subnet";
    subnet_without_interface(ip: Word) = "no interface is in the subnet of {ip}";
    too_many_rules(max: Word) = "it can have at most {max} rules; use ranges, or a second group";
    traffic_address_protected(ip: Word, network: Word) =
        "{ip} is a host, a storage server, a fence device or link-local; `quorate network set {network} --allow` \
         permits it";
    traffic_address_unused(network: Word, ip: Word) = "no guest on network {network} has {ip}";
    traffic_between_overlays(network: Word) =
        "network {network} is an overlay, which guests of other overlays reach only at floating addresses";
    traffic_dhcp_blocked(network: Word) = "network {network} passes DHCP only to and from its gateway";
    TRAFFIC_DHCP_CLIENT = "a DHCP client needs no rule";
    traffic_gateway_port_closed(network: Word) = "the gateway of network {network} responds to DNS, DHCP and ping only";
    traffic_ipv4_only(network: Word) = "network {network} carries only IPv4";
    traffic_ipv6_internal(network: Word) = "network {network} carries IPv6 only between its guests";
    traffic_no_inbound_path(network: Word) =
        "network {network} is an overlay, and no port forward or floating address leads to this port";
    traffic_no_nat(network: Word) = "network {network} has no outbound NAT";
    traffic_no_rule(groups: Text) = "no rule of {groups} matches; add one with `quorate security-group allow`";
    traffic_rule_matches(rule: Text, group: Word) = "`{rule}` of group {group} matches";
    traffic_rule_may_match(rule: Text, group: Word) =
        "`{rule}` of group {group} may match, but the peer's address is unknown; specify it as VM@ADDRESS";
    traffic_rules_stale(host: Word) = "host {host} does not respond, and may have older rules";
    traffic_same_network(network: Word) = "both are on network {network}";
    traffic_through_floating_ip(network: Word, ip: Word) = "it enters network {network} at floating address {ip}";
    TRAFFIC_THROUGH_LAN = "the LAN carries it; its routers and firewalls are not checked";
    traffic_through_nat(network: Word, source: Cause) =
        "it leaves network {network} through NAT, with {source}; the host also blocks its own file servers and other \
         subnets";
    traffic_through_port_forward(network: Word, port: Text) = "it enters network {network} at {port} of any host";
    TRAFFIC_UNFILTERED = "its NIC has no security group, so all traffic passes";
    TRAFFIC_WITH_GATEWAY = "traffic with the network's gateway always passes";
    trunk_needs_untagged(profile: Word) =
        "its profile {profile} is a trunk, so it must stay untagged; remove the trunk first";
    UPLINK_DOWN = "its uplink has no link; check the cable and the switch port";
    used_by_template(template: Word, version: Word) =
        "in use by template {template}@{version}; delete the template first";
    used_by_vms(vms: Text, advice: Reason) = "in use by {vms}; {advice} first";
    vlan_missing(vlan: Word) =
        "VLAN {vlan} is missing on its switch port or behind it; allow it there as a tagged VLAN";
    vlan_out_of_range(vlan: Word) = "VLAN {vlan} is out of range; use 1 to 4094";
}
