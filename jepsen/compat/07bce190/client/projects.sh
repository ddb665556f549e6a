# shellcheck shell=bash
# Projects, LUNs, routers, address sets, the ledger and tasks. Sourced by client.sh.

: "${tokens:?}" "${images:?}"

does 0 "project create" q project create client --cluster Default --domain data --vcpus 2
does 0 "vm create in a project" q --project client vm create client-owned --firmware bios --size 1MiB --storage data
does 0 "vm list in a project" q --project client vm list -o json
says "the list has only the project's VM" '[v["name"] for v in a["items"]] == ["client-owned"]'
does 1 "vm set beyond the project's quota" q vm set client-owned --vcpus 3
api 200 "GET of a project" /v1/projects/client
says "the project has its limit and usage" '(a["item"]["limits"]["vcpus"], a["item"]["usage"]["vcpus"]) == (2, 1)'
remote 404 "the member of another project" /v1/vms/client-owned paula
does 1 "project delete with a VM" q project delete client
does 0 "project release" q project release client vm/client-owned
does 0 "project delete" q project delete client

does 0 "lun create" q lun create client --wwid 36001405000000009
does 0 "lun set" q lun set client --description spare
does 0 "lun show by WWID" q lun show 36001405000000009 -o json
says "the LUN is registered" '(a["item"]["name"], a["item"]["description"]) == ("client", "spare")'
does 0 "lun delete" q lun delete client

does 0 "network create --router" q network create client-routed --subnet 10.71.0.0/24 --router tiers --encrypt false
does 0 "network show of a routed network" q network show client-routed -o json
says "the networks of its router are listed" 'a["item"]["routed_networks"] == ["app", "store"]'
does 0 "network dhcp set" q network dhcp set client-routed --dns 10.71.0.53
does 0 "network delete of a routed network" q network delete client-routed
does 0 "address-set create" q security-group address-set create client 198.51.100.0/24
does 0 "address-set delete" q security-group address-set delete client
does 1 "address-set delete with a rule" q security-group address-set delete blocklist

does 0 "backup list --removed" q backup list partner --repository journal --removed -o json
says "the ledger names who removed a backup" '"root" in a["items"][0]["removed"]["by"]'
does 0 "task list" q task list --all -o json
does 0 "task show" q task show "$(field '["items"][-1]["id"]')"
api 200 "GET of a page" "/v1/vms?limit=2"
says "the page has two VMs" 'len(a["items"]) == 2'
