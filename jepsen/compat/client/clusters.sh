# shellcheck shell=bash
# Data centers, clusters, quotas, instance types, custom roles, VM metadata and contexts. Sourced by client.sh.

: "${tokens:?}" "${images:?}" "${ca:?}"

does 0 "data-center create" q data-center create client
does 0 "cluster create" q cluster create client --data-center client --cpu x86-64-v2 --isolated
does 0 "data-center list" q data-center list -o json
says "the data center has the cluster" '[d["clusters"] for d in a["items"] if d["name"] == "client"] == [["client"]]'
does 0 "quota set" q quota set client --vcpus 4 --memory 1GiB
api 200 "GET of the quotas" /v1/quotas
says "the quota has its limit" '[q["limits"]["vcpus"] for q in a["items"] if q["cluster_name"] == "client"] == [4]'
does 0 "instance-type create" q instance-type create client --vcpus 3 --memory 96MiB
does 0 "vm create in a cluster" q vm create client-typed --cluster client --instance-type client --machine q-bios-1 \
    --disk "id=root,path=$images/client-typed.raw" --tag blue --delete-protection true
does 0 "vm set --machine" q vm set client-typed --machine q-bios-2 --add-tag green --boot-order root
does 0 "vm list with a search" q vm list tag=green -o json
says "the search finds the VM with its machine type and size" \
    '[(v["name"], v["spec"]["machine"], v["spec"]["vcpus"]) for v in a["items"]] == [("client-typed", "q-bios-2", 3)]'
api 200 "PATCH of annotations" /v1/vms/client-typed/annotations -X PATCH -d '{"values":{"client/key":"text"}}'
api 200 "GET of annotations" /v1/annotations
says "the annotation is stored" '{"client/key": "text"} in [o["values"] for o in a["items"]]'

does 0 "role custom create" q role custom create client --permission vm.power
does 0 "role grant of a custom role" q role grant client --user erin --cluster client
does 1 "role custom delete of a granted role" q role custom delete client
does 0 "role revoke of a custom role" q role revoke client --user erin --cluster client
does 0 "role custom delete" q role custom delete client

does 1 "cluster delete with a VM" q cluster delete client
does 1 "vm delete of a protected VM" q vm delete client-typed
does 0 "vm set --delete-protection" q vm set client-typed --delete-protection false
does 0 "vm delete --yes" q vm delete client-typed --yes
does 0 "instance-type delete" q instance-type delete client
does 0 "quota delete" q quota delete client
does 0 "cluster delete" q cluster delete client
does 0 "data-center delete" q data-center delete client

workstation() { env -u QUORATE_SOCKET XDG_CONFIG_HOME="$tokens/config" timeout 60 "${bin:?}/quorate" "$@"; }
does 0 "login" workstation login berlin --server https://192.0.2.12:7443 --ca "$ca" --token-file "$tokens/operator"
does 0 "status in a context" workstation status -o json
says "the host of the context responds" 'a["host_name"] == "h2"'
does 0 "logout" workstation logout
