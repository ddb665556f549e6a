# shellcheck shell=bash
# Networks, security groups and inbound access. Sourced by client.sh.

: "${images:?}"

does 0 "network create" q network create client --subnet 10.70.0.0/24 --encrypt off
does 0 "network set" q network set client --mtu 1300
does 0 "security-group create" q security-group create client
does 0 "security-group allow" q security-group allow client in tcp 22 from 203.0.113.0/24
does 0 "vm create on a network" q vm create client-net --kernel "$images/kernel" \
    --nic id=net0,network=client,ip=10.70.0.9,mac=52:54:00:70:00:09
does 0 "vm nic" q vm nic client-net net0 --groups client --rate-out 10Mbit
does 0 "network show" q network show client -o json
says "the VM has its address and DNS name" \
    '[(h["ip"], h["dns_name"]) for h in a["item"]["addresses"]] == [("10.70.0.9", "client-net.client.internal")]'
does 0 "network forward create" q network forward create 9122 client-net:22
api 200 "GET of the port forwards" /v1/port-forwards
says "the forward leads to the guest" \
    '[(f["target_ip"], f["target_port"]) for f in a["items"] if f["port"] == 9122] == [("10.70.0.9", 22)]'
does 0 "network forward delete" q network forward delete 9122
does 0 "network floating create" q network floating create client-net --ip 198.51.100.119
does 0 "network floating list" q network floating list -o json
says "the address is attached" '[f["vm_name"] for f in a["items"] if f["ip"] == "198.51.100.119"] == ["client-net"]'
does 0 "network floating detach" q network floating detach 198.51.100.119
does 0 "network floating delete" q network floating delete 198.51.100.119
does 0 "vm link" q vm link client-net net0 down
does 0 "network profile set" q network profile set office client --filter vlan --trunk 30
does 0 "network profile delete" q network profile delete office client
does 1 "network delete with a NIC" q network delete client
does 1 "security-group delete with a NIC" q security-group delete client
does 0 "vm hotunplug" q vm hotunplug client-net net0 --no-wait
does 0 "security-group revoke" q security-group revoke client in tcp 22 from 203.0.113.0/24
does 0 "security-group delete" q security-group delete client
does 0 "network delete" q network delete client
