# shellcheck shell=bash
# oVirt's API. Sourced by client.sh.

: "${tokens:?}" "${images:?}" "${ca:?}"

engine() { http "$1" "oVirt: $2" "https://192.0.2.11:9443/ovirt-engine$3" --cacert "$ca" "${@:4}"; }
ovirt() { # STATUS WHAT PATH CURL_OPTION...
    engine "$1" "$2" "/api$3" -H "authorization: Bearer $access_token" -H 'accept: application/json' \
        -H 'content-type: application/json' "${@:4}"
}

engine 401 "a request without credentials" /api/vms
engine 200 "Basic authentication with a token" "/api/vms?search=name%3DEngine_VM" --user "any:$(cat "$tokens/ovirt")"
verdict "$([[ ${answer?} == *'<name>Engine_VM</name>'* ]] && echo yes)" "oVirt: the default format is XML" "$answer"
engine 200 "sign-in" /sso/oauth/token -H 'accept: application/json' \
    -d "grant_type=password&scope=ovirt-app-api&username=admin@internal&password=$(cat "$tokens/../mocks/alice.secret")"
access_token=$(field '["access_token"]')
ovirt 200 "the entry point" ""
says "oVirt: the version is 4" 'a["product_info"]["version"]["major"] == "4"'

ovirt 201 "POST of a VM" /vms -d '{"name":"client-ovirt","cluster":{"name":"Default"},"template":{"name":"Blank"}}'
vm=$(field '["id"]')
ovirt 200 "PUT of a VM" "/vms/$vm" -X PUT -d '{"memory":2147483648,"description":"changed"}'
ovirt 400 "an unknown element" "/vms/$vm" -X PUT -d '{"colour":"blue"}'
ovirt 201 "POST of a VM's tag" "/vms/$vm/tags" -d '{"name":"Web_Tier"}'
does 0 "vm show of that VM" q vm show "$vm" -o json
says "both APIs show one VM" '(a["item"]["spec"]["memory_mib"], a["item"]["metadata"]["tags"]) == (2048, ["web_tier"])'
does 0 "disk upload for oVirt" q disk upload "$images/writer.raw" --name client-ovirt --storage data
ovirt 200 "a search" "/disks?search=name%3Dclient-ovirt"
disk=$(field '["disk"][0]["id"]')
ovirt 201 "POST of a transfer" /imagetransfers -d "{\"disk\":{\"id\":\"$disk\"},\"direction\":\"download\",\"format\":\"raw\"}"
transfer=$(field '["id"]')
does 0 "oVirt: a download" curl -sSf --max-time 60 --cacert "$ca" -o "$tokens/ovirt.raw" "$(field '["transfer_url"]')"
does 0 "oVirt: the download equals the upload" cmp "$images/writer.raw" "$tokens/ovirt.raw"
ovirt 200 "the end of a transfer" "/imagetransfers/$transfer/finalize" -d '{}'
ovirt 200 "DELETE of a VM" "/vms/$vm" -X DELETE
ovirt 404 "a deleted VM" "/vms/$vm"
engine 200 "logout" /services/sso-logout -H 'accept: application/json' -d "scope=&token=$access_token"
ovirt 401 "a token after its logout" /vms
