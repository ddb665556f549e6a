//! Reasons about routers, outbound and further addresses, layer 2 overlays, and moving a NIC to another network.

reasons! {
    address_is_outbound(ip: Word, network: Word) = "{ip} is an outbound address of network {network}; choose another";
    e1000e_without_mtu(nic: Word, mtu: Word) =
        "NIC {nic} is an e1000e, which cannot announce its network's MTU; unless the guest gets that by DHCP, set an \
         MTU of {mtu} in the guest";
    filtered_nic_without_address(nic: Word) =
        "NIC {nic} has an address filter and no address, so it passes only DHCP; set its addresses with `quorate vm \
         nic --addresses`";
    forward_range_empty(ports: Word) = "no port of {ports} is forwarded; see `quorate network forward list`";
    forward_range_too_large(max: Word) =
        "a range can have at most {max} ports; attach a floating address to forward all ports";
    forward_target_too_high(ports: Word, first: Word) =
        "{ports} ports from the guest's port {first} on would exceed 65535; choose a lower port";
    further_address_assigned(ip: Word, holder: Cause) =
        "address {ip} is assigned to {holder}; choose one that no NIC has been assigned";
    further_address_changes_side(range: Word, vm: Word) =
        "the further address {range} of VM {vm} would enter or leave the subnet; first remove it with `quorate vm nic`";
    further_address_is_own(ip: Word) = "{ip} is the assigned address of this NIC; list only the others";
    further_addresses_need_network(nic: Word) =
        "NIC {nic} is on a bridge, where no address is filtered; move it to a network first";
    HOST_WITHOUT_OUTBOUND_ADDRESS = "its outbound addresses have none for this host; extend their range";
    IPV6_FORWARDING_OFF = "the host does not forward IPv6; set net.ipv6.conf.all.forwarding=1 there";
    IPV6_WITHOUT_ROUTE =
        "the host has no IPv6 default route; configure one, or set accept_ra=2 on the interface that gets it from a \
         router";
    LAYER2_HAS_NO_LAN = "it is a layer 2 overlay, which has no uplink, VLAN or floating addresses";
    LAYER2_HAS_NO_SUBNET =
        "it is a layer 2 overlay, which has no subnet, DHCP or NAT; run these in a guest, or use another overlay";
    networks_would_overlap(network: Word, other: Word) =
        "network {network} overlaps network {other}, so two different projects must own them; change one subnet first";
    nic_move_busy(nic: Word) =
        "its NIC {nic} cannot change its network during a migration, a suspension or a hot plug; try again afterwards";
    nic_move_ends_inbound(nic: Word, network: Word) =
        "its NIC {nic} has port forwards or a floating address, which need an overlay with NAT, unlike network \
         {network}; remove them first";
    nic_move_host_down(nic: Word, host: Word) =
        "its NIC {nic} cannot change its network while host {host} does not respond; try again when it does";
    nic_move_mtu_differs(nic: Word, old: Word, new: Word) =
        "its NIC {nic} keeps the MTU of {old} while the guest runs, and the network has {new}; unplug the NIC and add \
         it again, or stop the VM first";
    nic_move_needs_tap(nic: Word) =
        "its NIC {nic} cannot move from a bridge, or from or to a virtual function, while the guest runs; stop the VM \
         first";
    nics_in_overlapping_subnets(vm: Word, network: Word, other: Word) =
        "VM {vm} would have NICs on the networks {network} and {other}, whose subnets overlap; use only one of them";
    OUTBOUND_IPV6_NEEDS_NAT = "outbound IPv6 needs NAT and IPv6; turn both on, or outbound IPv6 off";
    outbound_range_outside_subnets(range: Word) =
        "{range} is not within a subnet of a host; choose unused addresses on the LAN of the hosts' default route";
    outbound_range_overlaps(range: Word, network: Word) =
        "it overlaps the outbound addresses {range} of network {network}; use the same range, or a separate one";
    outbound_range_size(min: Word, max: Word) = "it must have {min} to {max} addresses, because each host uses its own";
    outbound_range_used(ip: Word) =
        "{ip} belongs to a host, a server, a fence device or a floating range; choose unused addresses";
    path_outbound_ipv6_failed(why: Cause) = "its guests have no outbound access over IPv6: {why}";
    PROBES_ONLY_IPV4 = "the probes use only IPv4";
    profile_options_need_mac_filter(profile: Word) =
        "profile {profile} can filter addresses or isolate ports only with the filter `mac`, and without a trunk or \
         virtual functions; change these settings together";
    router_spans_projects(router: Word, network: Word) =
        "router {router} also has network {network}, which has another owner; use another router, or give both networks \
         the same owner";
    router_too_large(router: Word, max: Word) = "router {router} can have at most {max} networks; use another router";
    traffic_address_filtered(vm: Word) = "the address filter of VM {vm} drops this source address";
    traffic_address_may_be_filtered(vm: Word) = "the address filter of VM {vm} passes only the addresses of its NIC";
    traffic_address_ambiguous(ip: Word) = "several networks have {ip}; specify the VM";
    traffic_foreign_source(ip: Word) = "{ip} is outside the subnet, so it reaches only the guests of the same network";
    traffic_ipv6_not_public(ip: Word) = "{ip} is private, or in a subnet of a host or a server, which guests cannot reach";
    traffic_layer2_only(network: Word) =
        "network {network} is a layer 2 overlay, so the traffic needs a guest that routes it";
    traffic_ports_isolated(network: Word) = "both NICs are isolated ports of network {network}";
    traffic_routed(network: Word, other: Word) = "network {network} is routed to network {other}";
}
