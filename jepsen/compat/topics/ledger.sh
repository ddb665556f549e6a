# shellcheck shell=bash
# The ledger of a repository, its settings and its copy job, and backups of groups, templates and disks. make-site calls
# make_ledger, and check calls check_ledger. These have repositories of their own, so that backups.sh starts no copies.

: "${site:?}" "${repositories:?}"

backup_in() { # REPOSITORY NAME
    q backup list "$2" --repository "$1" -o json | json 'a["items"][-1]["id"]'
}

make_ledger() {
    local name
    for name in journal mirror; do
        create_repository $name
        within 60 q backup repository set $name --maintenance false --site-backup false
    done
    q backup repository set journal --bandwidth 100MiB/s

    head -c 128K "${images:?}/writer.raw" >"$site/small.raw"
    for name in audited partner; do
        q vm create $name --firmware bios --memory 32MiB --image "$site/small.raw" --storage data
    done
    q backup create partner --repository journal
    q backup delete "$(backup_in journal partner)" --repository journal
    write_offline audited a
    q backup create audited partner --group --repository journal
    q backup set "$(backup_in journal audited)" --repository journal --protected true --note 'für die Prüfung'
    q backup create shop-base --kind template --repository journal
    q backup create released --kind disk --repository journal
    q backup schedule create together --tag together --group --daily 03:00 --keep 2 --zone UTC --repository journal

    q backup repository set mirror --copy-from journal --copy-keep 30d,12m --copy-zone UTC
    within 120 q backup repository copy mirror
    within 120 no_backup_tasks
}

copy_is_restored() {
    q backup restore audited --repository mirror --as from-mirror --storage data &&
        within 30 disk_matches from-mirror-root "$(checksum_after a 128K)"
}

copy_job_continues() {
    local backup
    q backup create audited --repository journal && backup=$(backup_in journal audited) &&
        within 60 prints True "'$backup' in [b['original'] for b in a['items']]" q backup list audited --repository mirror
}

# Only the ledger knows of a backup whose snapshot file is gone.
lost_backup_is_noticed() {
    local backup
    backup=$(backup_in journal partner) && rm "$repositories/journal/snapshots/$backup" &&
        is_rejected missing q backup verify "$backup" --repository journal
}

protection_applies() { is_rejected protected q backup delete "$(backup_in journal audited)" --repository journal; }

check_ledger() {
    is "a protected backup cannot be deleted" protection_applies
    is "a copy in a second repository is restored with its checksum" copy_is_restored
    is "an old copy job copies a new backup" copy_job_continues
    is "the ledger reveals a backup that has vanished" lost_backup_is_noticed
}
