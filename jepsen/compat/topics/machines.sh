# shellcheck shell=bash
# Saved memory of the machine types that storage.sh, whose guests have the newest one, does not cover. make-site calls
# make_machines, and check calls check_machines.

make_machines() {
    q vm create uefi-3 --machine q-uefi-3 --max-vcpus 8 --max-memory 4GiB --clipboard true --size 1MiB --storage data
    has_kvm || return 0

    q vm create dormant-2 --machine q-bios-2 --memory 32MiB --image "${images:?}/writer.raw" --storage data
    q vm create grown --machine q-bios-3 --memory 128MiB --max-vcpus 4 --max-memory 1GiB --image "$images/writer.raw" \
        --storage data
    local vm
    for vm in dormant-2 grown; do
        boot_writer $vm --host h2
        write_letter $vm m
    done
    # Only an operating system gets further vCPUs.
    q vm set grown --memory 256MiB
    within 60 prints "['plugged']" '[it["state"] for it in a["item"]["devices"]]' q vm show grown
    for vm in dormant-2 grown; do q vm suspend $vm --wait; done
}

resumes_and_writes() { # VM
    start "$1" && write_letter "$1" mn && power_off "$1" && vm_disk_has "$1" mn
}

check_machines() {
    has_kvm && has_seabios && pack_had_guests || return 0
    is_on_same_machine "a suspended guest of version 2 resumes" resumes_and_writes dormant-2
    is_on_same_machine "a suspended guest of version 3 resumes with hot-plugged memory" resumes_and_writes grown
    # A guest that failed to resume may still run, or keep trying.
    power_off dormant-2 >/dev/null 2>&1
    power_off grown >/dev/null 2>&1
}
