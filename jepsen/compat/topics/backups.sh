# shellcheck shell=bash
# Repositories, backups, standby VMs and the site's own backup. make-site calls make_backups, and check calls
# check_backups and check_site_restore. The letters are those of storage.sh.
#
# Nothing here may become due as the pack ages: no schedule selects a VM, and the daily maintenance is off.

: "${site:?}" "${images:?}" "${mocks:?}"
repositories=$site/repositories

create_writer_vm() { q vm create "$1" --firmware bios --memory 32MiB --image "$images/writer.raw" "${@:2}"; }
newest_backup() { q backup list "$1" --repository vault -o json | json 'a["items"][-1]["id"]'; }
no_backup_tasks() { prints "[]" 'a["items"]' q backup tasks; }
standby_is() { prints "['$2']" "[s['state'] for s in a['items'] if s['name'] == '$1']" q standby list; }

create_repository() { # NAME
    q repository create "$1" --directory "$repositories/$1" >"$mocks/$1.sheet"
    q repository key "$1" -o json | json 'a["key"]' >"$mocks/$1.secret"
    q repository confirm "$1" --key-file "$mocks/$1.sheet"
}

# The second site, on h5, leaves only its repository in the pack.
make_second_site() {
    local vm QUORATE_SOCKET=$site/h5/run/hostd.sock
    export QUORATE_SOCKET
    room 5
    up 5
    q init --name paris --no-network --wait
    q network create lan --subnet 10.60.0.0/24 --encrypt off
    create_repository offsite
    for vm in replica handed-over offered; do
        create_writer_vm $vm --nic id=net0,network=lan --no-cloud-init
        write_offline $vm "${vm:0:1}"
        q standby enable $vm
        q backup create $vm
    done
}

make_standbys() {
    make_second_site
    q repository import offsite --directory "$repositories/offsite" --key-file "$mocks/offsite.sheet"
    within 120 q standby add replica handed-over --repository offsite --storage data --network lan=back --rpo 36500d
    q standby failover handed-over
    down 5
    expect_letters replica - r
    expect_letters handed-over - h
}

make_backups() { # ANSWERS_DIRECTORY
    local letters
    mkdir "$repositories"
    create_repository vault
    create_writer_vm archive --storage data
    for letters in a ab; do
        write_offline archive "${letters: -1}"
        q backup create archive
        echo "$(newest_backup archive) $(checksum_after $letters)" >>"$1/backups.txt"
    done
    # Only the checkpoint tells the next backup of this write.
    write_offline archive c
    expect_letters archive - abc

    q vm create deleted --machine q-uefi-2 --image "$images/writer.raw" --storage data --tag hourly \
        --nic id=net0,network=back,mac=52:54:00:12:34:77,group=web --no-cloud-init --smbios serial=kept
    write_offline deleted d
    q backup schedule set hourly --tag hourly --interval 1h --keep 3,14d,8w,12m,2y --rpo 3h --zone UTC
    within 120 newest_backup deleted
    echo "$(newest_backup deleted) $(checksum_after d)" >>"$1/backups.txt"
    within 120 no_backup_tasks
    within 60 q vm delete deleted
    q backup schedule set nightly --tag nightly --exclude archive --daily 02:00 --zone Europe/Berlin --keep 7d \
        --drill 7d --console-text login: --boot-timeout 5m
    q backup schedule set former --tag nightly --daily 03:00 --keep 1
    q backup schedule delete former

    q backup restore archive --as restored --storage data
    expect_letters restored - ab
    # A canceled drill has a result with and without KVM.
    q backup drill archive --console-text login: --no-wait
    q backup drill archive --cancel
    within 120 prints True 'all(not (vm["drill"] or {}).get("phase") for vm in a["item"]["vms"])' q backup status
    within 60 q repository verify vault
    q repository prune vault
    q repository set vault --maintenance false
    make_standbys
    within 120 no_backup_tasks
}

# Today's hosts add to the site's backup and expire its old files, so this must run before they start.
copy_repository() { cp -a "$repositories/vault" "$site/vault-copy"; }

for_each_backup() { # FUNCTION
    local backup expected
    [ -s "${pack:?}/answers/backups.txt" ] || return
    while read -r -u 3 backup expected; do "$1" "$backup" "$expected" || return; done 3<"$pack/answers/backups.txt"
}

quorate_restores() { # BACKUP CHECKSUM
    local vm copy=copy-${1:0:8}
    vm=$(q backup show "$1" --repository vault -o json | json 'a["item"]["backup"]["vm"]') &&
        q backup restore "$vm" --backup "$1" --as "$copy" --storage data && within 30 disk_matches "$copy-root" "$2"
}

has_restic() { command -v restic >/dev/null; }

# The commands of the README in each backup.
restic_restores() { # BACKUP CHECKSUM
    local file=$site/restic.raw path
    path=$(q backup show "$1" --repository vault -o json |
        json '[d["path"] for d in a["item"]["disks"] if d["device"] == "root"][0]') || return
    rm -f "$file" && truncate -s 4M "$file"
    restic --no-lock --no-cache -r "$repositories/vault" -p "$mocks/vault.secret" dump "$1" "$path" |
        tar -x --to-command="dd of=$file bs=4M seek=\${TAR_FILENAME##*/} conv=notrunc status=none" || return
    [ "$(checksum "$file")" = "$2" ] || { echo "restic reads other data in backup $1" && return 1; }
}

deleted_vm_is_restored() {
    # With its tag back, the VM would be due for a backup.
    q backup schedule delete hourly && q backup restore deleted --storage data &&
        prints "[('q-uefi-2', 'kept', '52:54:00:12:34:77')]" \
            '[(s["machine"], s["smbios"]["serial"], s["nics"][0]["mac"]) for s in [a["item"]["spec"]]]' q vm show deleted
}

backup_continues() {
    q backup create archive --repository vault && quorate_restores "$(newest_backup archive)" "$(checksum_after abc)"
}

# The daily maintenance may start first.
repository_is_maintained() {
    q repository set vault --maintenance true && within 60 q repository prune vault && within 60 q repository verify vault
}

standby_is_added() {
    q standby add offered --repository offsite --storage data --network lan=back && vm_disk_has offered o
}
standby_takes_over() {
    is_rejected standby q vm start replica && q standby failover replica --source-is-off &&
        within 60 standby_is replica primary && vm_disk_has replica r
}

check_backups() {
    is "an old repository is pruned and verified" repository_is_maintained
    is "old backups are restored with their checksums" for_each_backup quorate_restores
    if has_restic; then
        is "restic reads the same data from them" for_each_backup restic_restores
    else
        echo "skip restoring with restic: restic is not installed"
    fi
    is "a deleted VM is restored with its identity" deleted_vm_is_restored
    is "a backup has what was written after an old checkpoint" backup_continues
    is "a standby VM is added from an old claim and backup" standby_is_added
    is "an old standby VM takes over" standby_takes_over
}

site_is_restored() {
    room 5 && write_settings 5 &&
        q site restore --directory "$site/vault-copy" --key-file "$mocks/vault.sheet" --config "$site/h5/hostd.toml" \
            --all-other-hosts-are-off && up 5 && within 30 has_all 5
}
lost_disk_is_restored() {
    mkdir "$site/domains/new" && within 30 q storage create new --shared "$site/domains/new" &&
        q backup restore-lost archive --repository vault && vm_disk_has archive ab
}

check_site_restore() {
    local QUORATE_SOCKET=$site/h5/run/hostd.sock
    export QUORATE_SOCKET
    is "the site is restored from its old files and recovery sheet" site_is_restored || return
    "${here:?}/answers.py" compare "$pack" definitions users custom-roles security-groups schedules || return
    is "the key of the site certificate decrypts there" within 30 serves_site_certificate 5
    is "a lost disk is restored there with its checksum" lost_disk_is_restored
}
