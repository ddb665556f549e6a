//! Reasons about networks, security groups and connectivity checks.

reasons! {
    address_configured_on_host(ip: Word) = "{ip} is in this host's own network configuration; remove it there";
    address_in_floating_range(ip: Word, network: Word) =
        "{ip} is in the floating range of network {network}; choose another";
    address_in_use(ip: Word, holder: Cause) =
        "address {ip} is in use by {holder}; choose another, or omit it to get a free one";
    address_is_floating(ip: Word) = "{ip} is a floating address";
    address_of_api(ip: Word) = "{ip} is the site's API address";
    ADDRESS_OF_HOST = "its host's address";
    address_of_infrastructure(ip: Word) =
        "{ip} belongs to a storage server or a fence device; choose an unused address";
    address_of_other_host(ip: Word, host: Word) = "{ip} is an address of host {host}";
    address_outside_range(range: Cause) = "it is outside the range {range}; choose another";
    address_range_reversed(first: Word, last: Word) = "{first} is above {last}; write the lower address first";
    address_unavailable(ip: Word, network: Word, first: Word, last: Word) =
        "{ip} is not available on network {network}; use {first} to {last}";
    api_address_of_host(ip: Word, host: Word) =
        "{ip} belongs to host {host}; choose an unused address of the hosts' subnet";
    api_address_outside_subnets(ip: Word) =
        "no host is in a subnet that contains {ip}; see `quorate host network show HOST`";
    api_port_forwarded(port: Word) = "{port} is forwarded to a guest; see `quorate network forward list`";
    API_PORT_INVALID = "use a port from 1 to 65535, except SSH's 22";
    bond_delay_invalid(option: Word, miimon: Word, max: Word) =
        "{option} must be a multiple of miimon, which is {miimon} ms, and at most {max} ms";
    BOND_EMPTY = "a bond needs a member";
    bond_member_defined(member: Word) =
        "its member {member} must be a NIC without a definition; remove that of {member}";
    BOND_MEMBER_TWICE = "it lists a member twice";
    bond_interval_out_of_range(option: Word, max: Word) =
        "{option} must be from 1 to {max} ms, so that the bond detects a failed member";
    bond_min_links_too_high(members: Word) = "min_links exceeds its number of members; specify at most {members}";
    bond_modes_differ(mode: Word, base: Word) = "the bond option mode={mode} needs the mode {base} in the definition";
    bond_option_needs(option: Word, needed: Word) = "the bond option {option} needs {needed}; set both or neither";
    bond_option_unsupported(mode: Word, option: Word) =
        "the bond mode {mode} does not support {option}; remove the option, or choose another mode";
    BOND_OPTIONS_WITHOUT_BOND = "it is not a bond; remove its bond options";
    bond_primary_not_member(primary: Word) = "the primary {primary} is not a member of the bond; choose a member";
    BOND_TWO_MONITORS = "ARP monitoring replaces the carrier check; remove miimon, updelay and downdelay, or arp_interval";
    arp_target_invalid(target: Word) = "the ARP target {target} is not a unicast address; use that of a router";
    METRIC_WITHOUT_GATEWAY = "a metric applies to default routes; add a gateway, dhcp or autoconf, or remove the metric";
    metric_without_route(to: Word, via: Word) = "it has a metric for {to} via {via}, but no such route; add the route";
    METRIC_ZERO = "a route metric must be at least 1";
    ONLINK_WITHOUT_GATEWAY = "onlink applies to gateways; add a gateway or a route, or remove onlink";
    OPTIONS_WITHOUT_DEFINITION = "it has options, but no definition; define it, or remove its options";
    route_metrics_ambiguous(to: Word) = "the routes to {to} have no clear order; give each a different metric";
    bridge_nic_policy(nic: Word) =
        "{nic} is on a bridge, which has no security groups, rate limits or mirroring; `quorate network adopt` turns \
         the bridge into a network";
    bridge_on_bridge(bridge: Word) = "a bridge cannot be on top of the bridge {bridge}";
    bridge_port_has_addresses(port: Word, bridge: Word) =
        "its port {port} cannot have addresses; move them to {bridge}";
    capture_needs_network(nic: Word, interface: Word) =
        "its NIC {nic} is not on a network; run `tcpdump -ni {interface}` on its host";
    capture_nic_inactive(nic: Word, vm: Word) =
        "it is not running, or its NIC {nic} is not plugged; run `quorate vm start {vm}`";
    CHECK_SKIPPED_HOST_DOWN = "it is down, and was not checked";
    CHECK_UPLINK = "check the cable of its uplink, and the native VLAN of its switch port";
    DEFAULT_PROFILE_REQUIRED = "its profile default cannot be deleted";
    destination_has_host_bits(range: Word, address: Word, subnet: Word) =
        "{range} has host bits set; write {address}/32 for one address, or {subnet} for the subnet";
    DHCP_PORTS_RESERVED = "the UDP ports 67 and 68 are reserved for DHCP";
    floating_ip_attached(ip: Word, vm: Word) =
        "{ip} is in use by VM {vm}; first run `quorate network floating detach {ip}`";
    floating_ip_host_down(ip: Word, host: Word) =
        "it does not respond, and may still serve {ip}; repair it, or power it off and run `quorate host fence {host} \
         --confirm-off`";
    floating_ip_not_served(why: Cause) = "the floating address is not served: {why}";
    floating_ip_outside_range(ip: Word) =
        "{ip} would be outside its range; first run `quorate network floating delete {ip}`";
    floating_network_missing(network: Word, ip: Word) = "it lacks network {network} for the floating address {ip}";
    FLOATING_RANGE_AMBIGUOUS = "several networks have a range; specify the network or the address";
    floating_range_full(count: Word) = "all {count} floating addresses are in use; delete one, or extend the range";
    floating_range_in_use(ip: Word) = "{ip} is in use; see `quorate network floating list`";
    floating_range_missing(network: Word) =
        "there is no range for it; first run `quorate network floating range set {network}`";
    FLOATING_RANGE_ON_OVERLAY = "it is an overlay; floating addresses come from a physical network";
    floating_ranges_overlap(first: Word, last: Word, network: Word) = "it overlaps {first}-{last} of network {network}";
    forward_exists(port: Word, vm: Word) =
        "{port} already leads to VM {vm}; delete that forward, or choose another port";
    forward_nic_has_floating_ip(nic: Word, ip: Word) =
        "NIC {nic} has the floating address {ip}, which reaches all its ports; use that";
    FORWARD_PORT_INVALID = "specify tcp or udp, and ports from 1 to 65535";
    forward_port_reserved(port: Word, purpose: Cause) =
        "the hosts use {port} for {purpose}; choose another port of the hosts";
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
    gateway_invalid(gateway: Word) = "the gateway {gateway} must be another machine in one of its subnets; for one outside them, add onlink";
    host_network_too_large(max: Word, max_items: Word) =
        "a host can have {max} interfaces, each with up to {max_items} members, addresses, routes and name servers";
    HOST_NETWORK_UNMANAGED = "Quorate manages none of its interfaces, so there is nothing to release";
    inbound_needs_nat(network: Word) =
        "its guests have no route for responses; first run `quorate network set {network} --nat on`";
    inbound_rules(vm: Word, why: Cause) = "inbound rules of {vm}: {why}";
    interface_address_invalid(address: Word) = "{address} is not an address for a host; write one like 192.0.2.11/24";
    interface_in_use(user: Word, interface: Word) = "{user} already uses {interface}";
    ipv6_mtu_too_small(min: Word, mtu: Word) = "IPv6 needs at least {min}, not {mtu}";
    lan_subnet_reserved(subnet: Word, range: Word) =
        "{subnet} overlaps the reserved range {range}; specify the subnet of the LAN";
    mac_pool_exhausted(count: Word) =
        "it has no mac=, and all {count} addresses of the MAC pool are in use; add a range with `quorate network \
         mac-pool set`";
    mac_range_has_zero(range: Word) = "{range} has the zero address; choose another";
    mac_range_not_unicast(range: Word) =
        "{range} contains addresses that no NIC can have; start both ends with the same even byte, such as 56";
    mac_range_reserved(range: Word, reserved: Word, purpose: Text) =
        "{range} overlaps {reserved}, which is reserved for {purpose}; choose another";
    mac_ranges_overlap(first: Word, second: Word) = "{first} overlaps {second}; combine them";
    mac_reserved(mac: Word, nic: Word, vm: Word, alternative: Cause) =
        "{mac} of NIC {nic} of VM {vm} is reserved for the gateways and floating addresses of networks; specify \
         another with mac={alternative}";
    mirror_nic_with_groups(nic: Word) =
        "{nic} cannot have both mirroring and security groups, because a mirror port only listens";
    MOVE_NICS_TO_NETWORK = "remove these NICs or move them to another network";
    MOVE_NICS_TO_PROFILE = "remove these NICs or move them to another profile";
    mtu_below_upper_interface(mtu: Word, needed: Word, interface: Word) =
        "its MTU {mtu} is below the {needed} of {interface}";
    mtu_out_of_range(mtu: Word, min: Word, max: Word) = "MTU {mtu} is out of range; use {min} to {max}";
    NAME_NONE_RESERVED = "none is reserved; choose another";
    name_server_invalid(server: Word) = "{server} is not the address of a name server";
    nat_in_use(vms: Text) =
        "the port forwards or floating addresses of {vms} need its NAT; first delete or detach them";
    native_vlans_differ(interface: Word, tag: Word) =
        "their frames arrive on {interface} in VLAN {tag}, so the switch ports have different native VLANs; make VLAN \
         {tag} the native VLAN of its port";
    NETWORK_CHANGE_CONFLICT = "its network was changed in the meantime; read it again";
    NETWORK_CHANGE_LACKS_OPTIONS =
        "its interfaces have bond or route options that this request would drop; upgrade the client, or send `options`";
    NETWORK_CHANGE_HOST_DOWN =
        "it does not respond; repair its network at its console, where `hostd network release` restores the \
         configuration from before Quorate";
    network_change_in_progress(host: Word) =
        "its network is being changed; wait for the result, or see `quorate host network show {host}`";
    network_change_needs_maintenance(host: Word) =
        "a change interrupts its network; first run `quorate host maintenance {host} --wait`";
    NETWORK_CHANGE_NOT_CONFIRMABLE = "its network change does not await a confirmation";
    NETWORK_CHANGE_STORAGE_BUSY =
        "it is still the SPM or runs a storage job; try again when `quorate storage spm` and `quorate job list` no \
         longer name it";
    network_failed(network: Word, why: Cause) = "network {network} failed: {why}";
    network_has_active_guests(settings: Reason, vms: Text) =
        "{settings} cannot change under running or suspended guests; first stop {vms}";
    network_has_floating_ips(ip: Word) = "it has floating addresses, such as {ip}; first detach and delete them";
    NETWORK_INCOMPLETE = "specify its subnet and its MTU";
    network_not_untagged(bridge: Word) = "it is not the untagged network on {bridge} on all hosts; choose another name";
    network_uplink_down(network: Word) = "the uplink of network {network} has no link";
    network_without_nat(network: Word) = "network {network} has no NAT";
    NETWORKS_NOT_REPORTED = "it has not reported the status of its networks yet";
    nic_address_pending(nic: Word) = "NIC {nic} has no address on an overlay network until the VM's next start";
    nic_blocked(usage: Reason, why: Reason) = "{usage}, but {why}";
    nic_has_floating_ip(nic: Word, ip: Word) =
        "NIC {nic} already has {ip}; first run `quorate network floating detach {ip}`";
    nic_has_forwards(ports: Text) =
        "a NIC has either port forwards or a floating address; first delete {ports} with `quorate network forward \
         delete`";
    NIC_IS_MIRROR = "it only receives mirrored frames";
    NIC_LINK_DOWN = "its link is down";
    nic_network_change_pending(nic: Word, attachment: Text) =
        "its NIC {nic} would come up on {attachment}, because it changes its network or profile only at the next \
         start; stop the VM first, or unplug the NIC and add it again";
    nic_not_found(vm: Word, nic: Text) = "VM {vm} has no NIC {nic}; see `quorate vm show {vm}`";
    nic_on_bridge(vm: Word, nic: Word, bridge: Word) = "{vm} uses NIC {nic} on bridge {bridge}";
    nic_on_network(vm: Word, nic: Word, network: Word) = "{vm} uses NIC {nic} on network {network}";
    nic_rate_out_of_range(nic: Word, rate: Text, min: Text, max: Text) =
        "{nic} cannot be limited to {rate}; use {min} to {max}";
    nic_security_group_missing(nic: Word, group: Word) =
        "it does not exist, but NIC {nic} has it; run `quorate security-group create {group}`, or choose other groups \
         with `quorate vm nic`";
    nic_still_on_bridge(nic: Word, bridge: Word) =
        "its NIC {nic} is on the bridge {bridge} until the next start, where nothing can be filtered, limited or \
         mirrored; stop the VM first";
    nic_too_many_groups(nic: Word, max: Word) = "{nic} can have at most {max} security groups";
    NIC_VM_DOWN = "the VM is not running";
    no_network_change(host: Word) =
        "no network change is pending; `quorate host network show {host}` has the last result";
    no_overlay_nic(vm: Word, nic: Text) = "VM {vm} has no NIC{nic} on an overlay network; see `quorate vm show {vm}`";
    no_storage_network_address(subnet: Word) = "it has no address in the storage network {subnet}";
    not_host_address(ip: Word, subnet: Word) = "{ip} is not a host address of {subnet}";
    object_in_use(usage: Reason) = "it is {usage}";
    on_host(host: Word, why: Cause) = "host {host}: {why}";
    on_interface(interface: Word, why: Cause) = "interface {interface}: {why}";
    only_udp_forwarded(port: Word) = "only {port} is forwarded; specify that";
    OTHER_NIC_OF_VM = "another NIC of this VM";
    outbound_rules(vm: Word, why: Cause) = "outbound rules of {vm}: {why}";
    overlaps_network(subnet: Word, other: Word, network: Word) = "{subnet} overlaps {other} of network {network}";
    overlay_nic_ambiguous(vm: Word, nics: Text) =
        "VM {vm} has several NICs on overlay networks; specify one of {nics}, as in {vm}/NIC";
    overlay_nic_profile(nic: Word) = "it is an overlay network, which has no profiles; remove profile= from NIC {nic}";
    OVERLAY_REPORT_TOO_LARGE = "it lists too many errors or hosts";
    OVERLAY_UNREACHABLE = "most hosts cannot be reached over its overlay";
    path_mtu_too_small(mtu: Word, hosts: Text) =
        "frames of {mtu} bytes to or from {hosts} are lost; raise the MTU between their switches";
    physical_network_nic_address(nic: Word) =
        "it is a physical network, and assigns no addresses; remove ip= from NIC {nic}, and set the address in the \
         guest or with cloud-init";
    port_mtu_too_small(mtu: Word, size: Word) =
        "frames of {mtu} bytes are lost, and the largest probe that passes has {size}; raise the MTU of the host's \
         switch port, or lower the network's";
    PORT_OUT_OF_RANGE = "ports are from 1 to 65535";
    PORT_USED_BY_HOST =
        "a program of the host uses that port, so it is not forwarded there; `ss -tulpn` shows the program";
    ports_reversed(first: Word, last: Word) = "write the ports as {first}-{last}";
    prefix_out_of_range(subnet: Word, min: Word, max: Word) =
        "{subnet} is too large or too small; use a prefix length from {min} to {max}";
    profile_in_use(profile: Word, usage: Reason) = "its profile {profile} is {usage}";
    profile_not_found(profile: Word, network: Word) =
        "it has no profile {profile}; `quorate network show {network}` lists its profiles";
    PROTOCOL_WITHOUT_PORTS = "only tcp and udp have ports";
    PURPOSE_API_ADDRESS = "the API address";
    range_contains_gateway(gateway: Word) = "it contains the gateway {gateway}; choose addresses that are unused";
    range_contains_infrastructure(ip: Word) =
        "it contains {ip}, which belongs to a host, the API, a storage server or a fence device; choose addresses that \
         are unused";
    range_of_network(first: Word, last: Word, network: Word) = "{first}-{last} of network {network}";
    range_reversed(range: Word, first: Word, last: Word) = "{range} is reversed; write {first}-{last}";
    REMOVE_GROUP_FROM_NICS = "take it from their NICs with `quorate vm nic`";
    REPLACE_MAC_RANGE = ", or replace its range with `quorate network mac-pool set`";
    REPORT_TOO_MANY_FILES = "the report lists too many files";
    required_network_missing(network: Word) = "it lacks the required network {network}";
    route_families_differ(to: Word, via: Word) = "{to} and {via} are of different families";
    route_has_host_bits(to: Word, expected: Word) = "the route to {to} has host bits set; write {expected}";
    route_is_default(to: Word, via: Word) = "{to} is the default route; specify {via} as the gateway";
    address_set_entry_missing(set: Word, entry: Word) =
        "set {set} has no entry {entry}; `quorate security-group address-set show {set}` lists its entries";
    address_set_exists(set: Word) = "set {set} exists already; choose another name";
    address_set_full(set: Word, max: Word) = "set {set} can have at most {max} entries; use subnets, or a second set";
    address_set_unknown(set: Word) =
        "you have no set {set}; `quorate security-group address-set list` lists those that you can use";
    RULE_DIRECTION_INVALID = "a rule starts with `in` or `out`";
    rule_not_found(rule: Text, group: Word) =
        "it has no rule `{rule}`; `quorate security-group show {group}` lists its rules";
    RULE_PEER_AMBIGUOUS = "its peer can be a range or a group, but not both";
    rule_peer_invalid(keyword: Word) =
        "it can end only with `{keyword} ADDRESS[/PREFIX]`, `{keyword} group NAME` or `{keyword} set NAME`";
    rule_ports_invalid(text: Text) = "{text} is not a port or a range of ports, such as 443 or 8000-8099";
    rule_protocol_invalid(text: Text) = "{text} is not a supported protocol; use tcp, udp, icmp, or any for all others";
    rule_range_has_host_bits(address: Word, subnet: Word) =
        "the range has host bits set; write {address} for one address, or {subnet} for the subnet";
    rule_range_invalid(text: Text) =
        "{text} is not an address or a range in CIDR notation; for a security group, write `group NAME`";
    RULE_SET_WITH_OTHER_PEER = "a rule with an address set can have no range and no group; write a rule for each peer";
    security_group_full(max: Word) = "a security group can have at most {max} rules";
    security_group_referenced(rule: Text, group: Word) =
        "the rule `{rule}` of group {group} refers to it; revoke that rule first";
    segment_in_use(network: Word, segment: Cause) =
        "network {network} already has {segment} on this uplink; use that network";
    SEGMENT_UNTAGGED = "the untagged segment";
    SETTING_ADOPTED_BRIDGE = "bridge to adopt";
    SETTING_GATEWAY = "its gateway address";
    SETTING_IPV6 = "its IPv6 addresses";
    SETTING_MTU = "its MTU";
    SETTING_MTU_AND_ENCRYPTION = "its MTU and encryption";
    SETTING_NEEDS_OVERLAY =
        "it is a physical network, which has no subnet, NAT, IPv6, encryption or allowed destinations";
    setting_needs_physical_network(setting: Cause) = "it is an overlay network, which has no {setting}";
    SETTING_UPLINK = "uplink, VLAN or required setting";
    site_limit(max: Word) = "a site can have at most {max}";
    SITE_UPGRADING = "the site is being upgraded; wait for the upgrade to finish";
    subnet_full(count: Word, subnet: Word) =
        "all {count} addresses of {subnet} are in use; delete a NIC, grow the subnet, or use another network";
    subnet_has_host_bits(subnet: Word, expected: Word) = "{subnet} has host bits set; write {expected}";
    subnet_in_use(vms: Text) =
        "its subnet can only grow while addresses are assigned to {vms}; choose a subnet that contains the current \
         one, or create another network and move the NICs to it";
    subnet_not_reported(subnet: Word) =
        "no host has reported an address in {subnet}; see `quorate host network show HOST`";
    subnet_on_two_interfaces(interface: Word, subnet: Word) =
        "{interface} is in {subnet} too; a subnet belongs on one interface";
    subnet_overlaps_host(subnet: Word, used: Word, host: Word) =
        "{subnet} overlaps {used} of host {host}; choose another";
    subnet_overlaps_network(subnet: Word, other: Word, network: Word) =
        "{subnet} overlaps {other} of network {network}; choose another";
    subnet_reserved(subnet: Word, range: Word) = "{subnet} is in the reserved range {range}; choose a private range";
    SUBNET_WITHOUT_HOST = "no host that is up has an interface in its subnet";
    subnet_without_interface(ip: Word) = "no interface is in the subnet of {ip}";
    timeout_out_of_range(min: Word, max: Word) = "use {min} to {max} seconds";
    TOO_MANY_GATEWAYS = "a host has one default gateway for each address family, unless each is on an interface with a different metric";
    too_many_mac_ranges(max: Word) = "a pool can have at most {max} ranges";
    too_many_networks(max: Word) = "a site can have at most {max} networks";
    too_many_profiles(max: Word) = "it can have at most {max} profiles";
    too_many_rules(max: Word) = "it can have at most {max} rules; use ranges, or a second group";
    too_many_trunk_ranges(max: Word) = "it can have at most {max} ranges";
    traffic_address_not_assigned(nic: Word, vm: Word, assigned: Word, given: Word) =
        "NIC {nic} of VM {vm} can use only {assigned}, not {given}";
    traffic_address_protected(ip: Word, network: Word) =
        "{ip} is a host, a storage or backup server, a fence device or in a protected subnet; `quorate network set \
         {network} --allow` permits it";
    traffic_address_unused(network: Word, ip: Word) = "no guest on network {network} has {ip}";
    traffic_between_overlays(network: Word) =
        "network {network} is an overlay, which guests of other overlays reach only at floating addresses";
    traffic_deny_list_unknown(host: Word) =
        "host {host} has not returned the servers and subnets that it blocks; check it with `quorate status`, and \
         try again";
    traffic_dhcp_blocked(network: Word) = "network {network} passes DHCP only to and from its gateway";
    TRAFFIC_DHCP_CLIENT = "a DHCP client needs no rule";
    TRAFFIC_FAMILIES_DIFFER = "one is IPv4 and the other IPv6; use one version";
    traffic_gateway_port_closed(network: Word) = "the gateway of network {network} responds to DNS, DHCP and ping only";
    traffic_ipv4_only(network: Word) = "network {network} carries only IPv4";
    traffic_ipv6_internal(network: Word) = "network {network} carries IPv6 only between its guests";
    traffic_ipv6_port_protected(port: Word, ip: Word) =
        "port {port} of {ip} is a service that the hosts use, which guests cannot reach over IPv6";
    traffic_no_inbound_path(network: Word) =
        "network {network} is an overlay, and no port forward or floating address leads to this port";
    traffic_no_nat(network: Word) = "network {network} has no outbound NAT";
    traffic_no_rule(groups: Text) = "no rule of {groups} matches; add one with `quorate security-group allow`";
    TRAFFIC_PORT_INVALID = "specify tcp or udp with a port from 1 to 65535, or icmp without a port";
    traffic_port_protected(port: Word, ip: Word, network: Word) =
        "port {port} of {ip} is a service that the hosts use, such as a directory, a webhook or an image source; \
         `quorate network set {network} --allow` permits it";
    traffic_rule_matches(rule: Text, group: Word) = "`{rule}` of group {group} matches";
    traffic_rule_may_match(rule: Text, group: Word) =
        "`{rule}` of group {group} may match, but the peer's address is unknown; specify it as VM@ADDRESS";
    traffic_rules_stale(host: Word) = "host {host} does not respond, and may have older rules";
    traffic_same_network(network: Word) = "both are on network {network}";
    TRAFFIC_SAME_NIC = "both are the same NIC, whose guest handles that traffic";
    traffic_through_floating_ip(network: Word, ip: Word) = "it enters network {network} at floating address {ip}";
    TRAFFIC_THROUGH_LAN = "the LAN carries it; its routers and firewalls are not checked";
    traffic_through_nat(network: Word, source: Cause) = "it leaves network {network} through NAT, with {source}";
    traffic_through_port_forward(network: Word, port: Text) = "it enters network {network} at {port} of any host";
    traffic_tunnel_port(port: Word, ip: Word) = "UDP port {port} of {ip} is reserved for the tunnels between hosts";
    TRAFFIC_UNFILTERED = "its NIC has no security group, so all traffic passes";
    TRAFFIC_WITH_GATEWAY = "traffic with the network's gateway always passes";
    TRAFFIC_WITHOUT_VM = "neither address belongs to a VM; specify a VM by its name";
    trunk_needs_untagged(profile: Word) =
        "its profile {profile} is a trunk, so it must stay untagged; remove the trunk first";
    trunk_on_vlan(vlan: Word) = "it is VLAN {vlan}, and cannot carry a trunk; use an untagged network on its uplink";
    unfiltered_profile_needed(profile: Word) =
        "the NICs need a profile without a filter; set one named {profile} with `--filter none`";
    UPLINK_DOWN = "its uplink has no link; check the cable and the switch port";
    used_by_template(template: Word, version: Word) =
        "in use by template {template}@{version}; delete the template first";
    used_by_vms(vms: Text, advice: Reason) = "in use by {vms}; {advice} first";
    value_out_of_range(value: Word, min: Word, max: Word) = "{value} is out of range; use {min} to {max}";
    vlan_interface_duplicate(parent: Word, vlan: Word) = "{parent} has another interface for VLAN {vlan}";
    vlan_missing(vlan: Word) =
        "VLAN {vlan} is missing on its switch port or behind it; allow it there as a tagged VLAN";
    vlan_on_vlan(parent: Word) = "its parent {parent} is a VLAN too; use a NIC, a bond or a bridge";
    vlan_out_of_range(vlan: Word) = "VLAN {vlan} is out of range; use 1 to 4094";
    vlan_used_by_network(interface: Word, network: Word, vlan: Word, uplink: Word) =
        "interface {interface}: network {network} uses VLAN {vlan} of {uplink}; to share it, put both on a bridge";
    VM_OF_OTHER_CLUSTER = "a VM of another cluster";
    vm_without_nic(vm: Word, nic: Word) = "VM {vm} has no NIC{nic}; see `quorate vm show {vm}`";
    WIREGUARD_KEY_DUPLICATE = "another host has the same WireGuard key";
}
