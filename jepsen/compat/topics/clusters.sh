# shellcheck shell=bash
# Data centers, clusters, quotas, instance types, and the VM settings of feature level 12. make-site calls make_clusters,
# and check calls check_clusters.

: "${site:?}" "${images:?}"

make_clusters() {
    q data-center create spare
    q data-center set spare --rename east
    q data-center create former
    q data-center delete former
    q cluster create east1 --data-center east --cpu x86-64-v3
    # This cluster never has a host, which would apply the memory policy to the machine's own kernel.
    q cluster set east1 --ballooning true --ksm true --memory-overcommit 200 --policy power-saving
    q cluster create staging --isolated --cpu x86-64-v2 --description 'für das Team'
    q cluster set staging --rename team
    q cluster create former
    q quota set former --vcpus 1
    q quota delete former
    q cluster delete former
    q quota set team --vcpus 8 --memory 4GiB --storage 64MiB

    q instance-type create db --vcpus 4 --memory 1GiB --description databases
    q instance-type set db --memory 2GiB
    q instance-type create former --vcpus 1 --memory 64MiB
    q instance-type delete former

    q vm create tenant --machine q-bios-2 --memory 32MiB --size 8MiB --bus sata --storage data
    q vm set tenant --cluster team
    echo '<unattend xmlns="urn:schemas-microsoft-com:unattend"><!-- Grüß Gott --></unattend>' >"$site/unattend.xml"
    q vm create modern --id 00000000-0000-4000-8000-000000000012 --machine q-uefi-2 --instance-type db --os windows \
        --guaranteed-memory 1GiB --cpu x86-64-v4 --cpu-policy dedicated --numa-nodes 2 --unattend "$site/unattend.xml" \
        --disk "id=root,path=$images/modern.raw,bus=sata,serial=SN-0001" \
        --disk "id=data,path=$images/modern-data.raw,slot=70" --nic id=lan,bridge=br0,model=e1000e,link=down \
        --cdrom none --boot-order CD1,root,lan --description 'Büro' --comment $'two\nlines' --tag prod,windows \
        --smbios 'uuid=00000000-0000-4000-8000-000000000013,manufacturer=Acme,, Inc.,product=P,version=1,serial=S,sku=K,family=F' \
        --delete-protection true
    q vm create bios-1 --machine q-bios-1 --cpu-policy isolate-threads --disk "id=root,path=$images/bios-1.raw"
    q vm create uefi-1 --machine q-uefi-1 --disk "id=root,path=$images/uefi-1.raw"
    q vm create upgraded --machine q-bios-1 --disk "id=root,path=$images/upgraded.raw"
    q vm set upgraded --machine q-bios-2 --vcpus 128

    local object
    for object in "" /vms/modern /disks/resized; do
        rest "$object/annotations" -X PATCH -d '{"values":{"example/owner":"Müller"}}'
    done
}

quota_is_enforced() {
    q --dry-run disk resize tenant-root 16MiB && is_rejected quota q --dry-run disk resize tenant-root 65MiB
}

check_clusters() {
    is "a quota still limits its cluster" quota_is_enforced
    is "delete protection still applies" is_rejected protect q vm delete modern
}
