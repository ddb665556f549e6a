# shellcheck shell=bash
# Objects that were created through oVirt's API, which stores part of them as annotations. make-site calls make_ovirt,
# and the part `ovirt` of answers.py compares them.

: "${site:?}" "${mocks:?}"

# Prints the id of the new object.
ovirt_create() { # COLLECTION XML
    curl -sS --fail-with-body --cacert "$site/h1/data/identity/ca.pem" --user "admin@internal:$(secret alice)" \
        -H 'content-type: application/xml' -H 'accept: application/json' -d "$2" -o "$site/response" \
        "https://192.0.2.11:9443/ovirt-engine/api/$1" || { cat "$site/response" >&2 && return 1; }
    json 'a["id"]' <"$site/response"
}

make_ovirt() {
    local network profile vm
    ovirt_create tags '<tag><name>Web_Tier</name><description>für Ansible</description></tag>'
    network=$(ovirt_create networks '<network><name>DMZ_30</name><description>outside</description><vlan id="30"/>
        <data_center><name>Default</name></data_center></network>')
    q network set dmz-30 --uplink bond0
    profile=$(ovirt_create vnicprofiles "<vnic_profile><name>DMZ_Web</name><network id='$network'/></vnic_profile>")
    vm=$(ovirt_create vms '<vm><name>Engine_VM</name><description>from a playbook</description><type>server</type>
        <cluster><name>Default</name></cluster><template><name>Blank</name></template><os><type>rhel_9x64</type></os>
        <memory>268435456</memory><memory_policy><max>1073741824</max></memory_policy>
        <cpu><topology><sockets>2</sockets><cores>2</cores><threads>1</threads></topology></cpu></vm>')
    ovirt_create "vms/$vm/tags" '<tag><name>Web_Tier</name></tag>'
    ovirt_create "vms/$vm/nics" "<nic><name>Front_End</name><vnic_profile id='$profile'/></nic>"
    ovirt_create "vms/$vm/diskattachments" '<disk_attachment><bootable>true</bootable><interface>virtio_scsi</interface>
        <disk><alias>System Disk</alias><description>boot</description><format>cow</format>
        <provisioned_size>2097152</provisioned_size>
        <storage_domains><storage_domain><name>data</name></storage_domain></storage_domains></disk></disk_attachment>'
    within 60 no_jobs
    ovirt_create "vms/$vm/snapshots" '<snapshot><description>Before the upgrade</description></snapshot>'
}
