//! Reasons about the measured paths of networks, and about DHCP options.

reasons! {
    dhcp_boot_file_invalid(max: Word) = "use a file name or a URL of up to {max} ASCII characters without spaces";
    DHCP_BOOT_SERVER_MISSING = "a file name needs a TFTP server; specify the boot server, or use a URL";
    dhcp_destination_needs_nat(destination: Word) =
        "its DHCP options name {destination}, which guests reach only with NAT; use NAT, or remove that option";
    dhcp_domain_invalid(domain: Text) = "{domain} is not a DNS name; use ASCII letters, digits, hyphens and periods";
    dhcp_route_in_subnet(route: Word, subnet: Word) =
        "{route} is in the network's own subnet {subnet}, and needs no route";
    DHCP_ROUTE_IS_DEFAULT = "0.0.0.0/0 is the default route, which has its own setting";
    dhcp_search_too_long(max: Word) = "together they have more than {max} bytes; remove one";
    dhcp_server_reserved(ip: Word) =
        "{ip} is a reserved address, which guests cannot reach; use the server's own address";
    hint_bridge_firewall(chains: Text) =
        "this host's firewall ({chains}) also filters bridged packets; accept them there, or run `sysctl \
         net.bridge.bridge-nf-call-iptables=0`";
    HINT_FORWARD_FIREWALL = "let that host's firewall forward packets from and to the interfaces qnat*";
    hint_nat_firewall(chains: Text) =
        "check that the firewall ({chains}) forwards packets from and to the interfaces qnat*";
    hint_overlay_port(port: Word) = "open UDP port {port} between the hosts in both directions";
    nic_without_default_route(nic: Word) =
        "NIC {nic} gets no default route, so the guest cannot respond through it; make it the first NIC with NAT, or \
         see `quorate network dhcp`";
    path_forward_failed(port: Word, host: Word, why: Cause) =
        "connections to the forwarded port {port} do not pass host {host}: {why}";
    path_not_blocked(address: Word) =
        "its guests reach the host address {address}, which must be blocked; find the program that changes the rules \
         in the network's namespace";
    path_outbound_failed(target: Word, why: Cause) =
        "its guests have no outbound access, though the host reaches {target}: {why}";
    path_to_dns_failed(why: Cause) = "its guests do not reach the network's DNS server: {why}";
    path_to_gateway_failed(why: Cause) = "its guests do not reach their gateway: {why}";
    path_to_guests_failed(host: Word, why: Cause) = "its guests do not reach those on {host}: {why}";
    path_to_lan_failed(bridge: Word, why: Cause) =
        "the IP packets of its guests and floating addresses do not pass bridge {bridge}: {why}";
    probes_large_lost(bytes: Word) =
        "small probes pass, but those of {bytes} bytes are lost; raise the MTU of the switches, or lower the \
         network's";
    PROBES_LOST = "the probes are lost";
    PROBES_ONLY_PING_PASSES = "ping passes, but UDP does not";
    PROBES_ONLY_PING_TESTED = "ping passes, but no target responds to UDP";
    PROBES_WITHOUT_CONTROL = "the target does not respond to the host's own probes";
    PROBES_WITHOUT_PEER = "no other host can take part";
    PROBES_WITHOUT_TARGET = "the host has no default gateway, and no other host is on its outbound interface";
}
