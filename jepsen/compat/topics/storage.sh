# shellcheck shell=bash
# Domains, disks, snapshots, templates, pools, UEFI variables and saved guests. make-site calls make_storage, and check
# calls check_storage. A letter stands for one write of the guest; see guests/disk-writer.s.

: "${site:?}" "${images:?}"
domains=$site/domains
bios=(--firmware bios --memory 64MiB)

first_disk_of() { # VM
    q disk list -o json | json "[d['name'] for d in a['items'] if '$1' in d['vms'] and d['content'] == 'data'][0]"
}
template_disk_of() { # NAME VERSION
    q template list -o json | json "[t['disks'][0] for t in a['items'] if (t['name'], t['version']) == ('$1', $2)][0]"
}
# Cleanup jobs merge and delete volumes some seconds after a command returns. That can break one read, so reads are
# retried; damaged data stays damaged.
vm_disk_has() { within 30 disk_matches "$(first_disk_of "$1")" "$(checksum_after "$2")"; }

expect() { echo "$*" >>"$site/checksums.txt"; }
expect_letters() { # VM SNAPSHOT LETTERS
    expect "$(first_disk_of "$1")" "$2" "$(checksum_after "$3")"
}

make_domains() {
    mkdir -p "$domains"/{data,own,parked,exported}
    # Without a shared domain this creates the default domain in the data directory.
    q disk upload "$images/writer.raw" --name first
    expect first - "$(checksum_after "")"
    q storage change "$(q disk show first -o json | json 'a["item"]["storage"]')" --critical 16MiB

    q storage add data --shared "$domains/data"
    q storage change data --warning 1 --critical 16MiB
    q storage add own --path "$domains/own"
    q storage change own --critical 16MiB
    q storage add spare --shared "$domains/parked"
    q storage change spare --rename parked --required false --critical 16MiB
    q storage maintenance parked

    # A domain that only its own metadata describes, for a later `storage import`.
    q storage add exported --shared "$domains/exported"
    q vm create traveller "${bios[@]}" --image "$images/writer.raw" --storage exported
    q snapshot create traveller packed
    boot_writer traveller
    write_letter traveller t
    power_off traveller
    within 60 no_jobs
    q storage detach exported
    within 60 q storage remove exported
    q vm delete traveller
}

make_overwritten_disk() {
    local job
    q disk upload "$images/writer.raw" --name overwritten --storage data
    job=$(rest /disks/overwritten/overwrites -X POST | json 'a["seq"]')
    within 60 rest "/disks/overwritten/overwrites/$job?start=$((136 * 512))&length=4096" -X PUT \
        --data-binary "$(head -c 4096 /dev/zero | tr '\0' a)"
    rest "/jobs/$job/commit" -X POST
    q job wait "$job"
    expect overwritten - "$(checksum_after a)"
}

make_disks() {
    local base
    base=$(checksum_after "")
    q disk upload "$images/writer.raw" --name preallocated --storage data --preallocated --wipe
    expect preallocated - "$base"
    qemu-img convert -O qcow2 -c "$images/writer.raw" "$site/writer.qcow2"
    q disk upload "$site/writer.qcow2" --name resized --storage data
    q disk resize resized 6MiB
    expect resized - "$(checksum_after "" 6M)"
    q disk copy preallocated copy --storage data
    q disk change copy --rename moved --wipe true
    q disk move moved own
    expect moved - "$base"
    q disk create quorum --size 2MiB --storage data --shareable
    expect quorum - "$(checksum <(head -c 2M /dev/zero))"
    q disk upload "$images/writer.raw" --name medium.iso --format iso --storage data
    expect medium.iso - "$base"
    q disk create former --size 1MiB --storage data --wipe
    q disk delete former
    make_overwritten_disk

    cp "$images/writer.raw" "$images/adopted.raw"
    q vm create adopted "${bios[@]}" --disk "id=root,path=$images/adopted.raw" --virtio-transitional
    q disk adopt adopted --storage data
    rm -f "$images/adopted.raw"
    expect_letters adopted - ""

    q vm create desktop --os windows --tpm --secure-boot --clock-offset +09:00 --instance-type small \
        --cpu host-nested --cdrom disk:medium.iso --cdrom none \
        --disk id=root,path=disk:resized,bus=scsi,discard=ignore,block-size=4096,on-error=kill \
        --disk id=data,path=disk:preallocated,block-size=device,on-error=leave-paused
    q disk attach quorum desktop
}

# one (a) - two (ab, with memory) - three (abc)
#         \ four (ad) - current (ade)
make_snapshots() {
    q vm create chain "${bios[@]}" --image "$images/writer.raw" --storage data
    boot_writer chain
    write_letter chain a
    q snapshot create chain one --note "während er läuft"
    write_letter chain ab
    if has_kvm; then q snapshot create chain two --memory; else q snapshot create chain two; fi
    q snapshot create chain merged
    write_letter chain abc
    q snapshot delete chain merged
    power_off chain
    q snapshot create chain three
    q snapshot restore chain one
    boot_writer chain
    write_letter chain d
    q snapshot create chain four
    write_letter chain de
    power_off chain
    local pair
    for pair in one:a two:ab three:abc four:ad -:ade; do expect_letters chain "${pair%:*}" "${pair#*:}"; done

    q vm clone chain previewed --snapshot three
    q snapshot create previewed early
    boot_writer previewed
    write_letter previewed p
    power_off previewed
    q snapshot preview previewed early
    expect_letters previewed - abc

    # The interval is so long that no check ever sees a second snapshot.
    q snapshot schedule adopted --every 36500d --keep 3
    within 120 has_snapshots adopted
}
has_snapshots() { q snapshot list "$1" -o json | grep -q '"consistency"'; }

make_templates() {
    q template create chain gold --snapshot three --note first
    q template create chain gold
    expect "$(template_disk_of gold 1)" - "$(checksum_after abc)"
    expect "$(template_disk_of gold 2)" - "$(checksum_after ade)"
    q template create chain former
    q template delete former
    q vm create full --template gold@1 --full --storage own
    expect_letters full - abc

    q pool set lab --template gold@1 --size 2
    q pool set kiosk --template gold --size 1 --stateless
    q pool set former --template gold --size 0
    q pool delete former
    local taken
    within 120 pool_has lab 2
    within 120 pool_has kiosk 1
    # Taking a VM starts it.
    if has_kvm; then taken=$(q pool take lab); else taken=lab-1; fi
    boot_writer "$taken"
    write_letter "$taken" l
    power_off "$taken"
    expect_letters "$taken" - abcl
}
pool_has() { q pool list -o json | json "[len(p['vms']) for p in a['items'] if p['name'] == '$1']" | grep -Fx "[$2]"; }

make_firmware_guests() {
    q vm create dormant --template gold@2
    boot_writer dormant --host h2
    write_letter dormant s
    q vm suspend dormant --wait
    expect_letters dormant - ades

    # UEFI variables as a disk of a domain, with a snapshot, and as a file beside a path disk.
    q vm create uefi --memory 64MiB --size 1MiB --storage data
    boot_shows_marks uefi '#'
    q snapshot create uefi first-boot
    boot_shows_marks uefi '##'
    truncate -s 1M "$images/uefi-path.raw"
    q vm create uefi-path --memory 64MiB --disk "id=root,path=$images/uefi-path.raw"
    boot_shows_marks uefi-path '#'
}

make_storage() { # ANSWERS_DIRECTORY
    make_domains
    make_disks
    make_snapshots
    make_templates
    if has_kvm; then
        make_firmware_guests
        machine_fingerprint >"$1/machine.txt"
    fi
}

domains_are_active() {
    q storage list -o json | json '[d["status"] for d in a["items"] if d["name"] in ("data", "own") and d["keeper"]]' |
        grep -iFx "['active', 'active']"
}

suspended_guest_resumes() {
    start dormant && write_letter dormant sw && power_off dormant && vm_disk_has dormant adesw
}
memory_snapshot_resumes() {
    q snapshot restore chain two && start chain && write_letter chain abx && power_off chain && vm_disk_has chain abx
}
chain_is_writable() { boot_writer chain && write_letter chain y && power_off chain && vm_disk_has chain adey; }
variables_are_restored() { q snapshot restore uefi first-boot && boot_shows_marks uefi '##'; }
preview_is_undone() { q snapshot undo previewed && vm_disk_has previewed abcp; }
template_is_cloned() { q vm create fresh --template gold@1 && vm_disk_has fresh abc; }
branch_is_restored() { q snapshot restore chain three && vm_disk_has chain abc; }

# The second deletion merges volumes that the earlier release wrote.
snapshots_are_merged() {
    q snapshot delete chain two && q snapshot delete chain one || return
    grep -E ' (three|four) ' "${pack:?}/answers/checksums.txt" >"$site/remaining.txt"
    within 60 contents_match "$site/remaining.txt"
}

domain_is_imported() {
    q storage import exported --shared "$domains/exported" && within 30 q vm show traveller || return
    vm_disk_has traveller t && download_matches "$(first_disk_of traveller)" packed "$(checksum_after "")"
}

check_firmware_guests() {
    if has_seabios; then
        is "a guest boots from an old snapshot chain and writes it" chain_is_writable
    else
        echo "skip the BIOS guests: seabios is not installed"
    fi
    pack_had_guests || return 0
    if has_seabios; then
        is_on_same_machine "a suspended BIOS guest resumes with its memory and writes its disk" suspended_guest_resumes
        is_on_same_machine "a snapshot with memory resumes" memory_snapshot_resumes
        # A guest that failed to resume may still run, or keep trying.
        power_off chain >/dev/null 2>&1
        power_off dormant >/dev/null 2>&1
    fi
    if has_ovmf; then
        is "UEFI variables on a domain are kept" boot_shows_marks uefi '###'
        is "UEFI variables in a snapshot are restored" variables_are_restored
        is "UEFI variables beside a path disk are kept" boot_shows_marks uefi-path '##'
    else
        echo "skip the UEFI variables: ovmf is not installed"
    fi
}

check_storage() {
    is "disks, snapshots and templates have their checksums" contents_match "${pack:?}/answers/checksums.txt"
    if has_kvm; then check_firmware_guests; else echo "skip the firmware guests: no /dev/kvm"; fi
    is "an old preview is undone" preview_is_undone
    is "an old template is cloned" template_is_cloned
    is "a snapshot on another branch is restored" branch_is_restored
    is "old snapshots are merged, and the others keep their checksums" snapshots_are_merged
    is "a detached domain is imported with its VM and snapshot" domain_is_imported
}
