//! Reasons about backups, restores and standby VMs.

reasons! {
    backup_from_other_site(detail: Text) = "another site has made this backup: {detail}";
    backup_in_use(reader: Reason, object: Text) = "{reader} uses {object}; see `quorate backup status`";
    backup_mount_failed(repository: Word, why: Cause) = "cannot mount the backup in repository {repository}: {why}";
    backup_unreadable(repository: Word, why: Cause) = "cannot read the backup in repository {repository}: {why}";
    BACKUPS_DAMAGED = "some backups are damaged, and `quorate backup list` marks them";
    backups_damaged_with_cause(why: Cause) = "some backups are damaged, and `quorate backup list` marks them: {why}";
    CLAIM_UNPUBLISHED = "its claim is not in the repository yet";
    CLAIMS_UNREAD = "hosts that have booted start it only after the claims are read";
    disk_unmanaged(path: Text, vm: Word) = "{path} is not on a storage domain; run `quorate disk adopt {vm}`";
    drill_agent_timeout(timeout_s: Word) = "the guest agent did not respond within {timeout_s} s";
    drill_console_timeout(text: Text, timeout_s: Word) =
        "the serial console did not show \"{text}\" within {timeout_s} s";
    DRILL_RESULT_TIMEOUT = "no host reported a result in time";
    INTERVAL_OUT_OF_RANGE = "must be between 5 minutes and a year";
    LIVE_RESTORE_DISK_DETACHED =
        "its live restore is not complete; attach it to a VM, and run `quorate backup resume VM`";
    LIVE_RESTORE_DURING_HOT_PLUG = "a hot-plug is in progress; try again when it has ended";
    live_restore_incomplete(vm: Word) = "its live restore is not complete; run `quorate backup resume {vm}`";
    LIVE_RESTORE_UNMOUNTED = "its live restore is not complete, and its backup is not mounted here";
    NO_DISK_TO_BACK_UP = "it has no exclusive writable disk";
    READER_DRILL = "a restore drill";
    READER_LIVE_RESTORE = "a live restore";
    recovery_key_unconfirmed(repository: Word) =
        "it has backups, and this site may have the only copy of its recovery key; save the key (`quorate repository \
         key {repository}`) and confirm it";
    repository_damaged(why: Cause) = "the repository has damaged files: {why}";
    repository_in_maintenance(task: Word) =
        "its maintenance may remove this backup; run `quorate backup wait {task}` or `quorate backup cancel {task}`";
    repository_used_by_schedule(schedule: Word) = "a schedule uses it; run `quorate backup schedule delete {schedule}`";
    repository_used_by_task(task: Word) =
        "backup task {task} uses it; run `quorate backup wait {task}` or `quorate backup cancel {task}`";
    restore_cluster_missing(cluster: Word) = "the site has no cluster {cluster}, so the VM is in the default cluster";
    restore_disk_differs(device: Word) = "the device {device} has another disk than in the backup";
    restore_disk_kept(disk: Word) = "disk {disk} is not in the backup, and keeps its content";
    restore_disk_omitted(disk: Word) = "disk {disk} is left out: shareable and read-only disks are in no backup";
    RESTORE_ISO_MISSING = "a CD-ROM drive is empty, because the site no longer has its ISO image";
    RESTORE_UNSCHEDULED = "no backup schedule selects the restored VM; see `quorate backup schedule set`";
    RPO_TOO_SHORT = "must be longer than the interval, because a backup takes time";
    STANDBY_APPLYING_BACKUP = "applying a backup";
    STANDBY_APPLYING_LAST_BACKUP = "applying the last backup";
    STANDBY_AWAITS_BACKUP = "waiting for a backup from the site that runs it";
    STANDBY_AWAITS_FAILOVER = "no site runs it until it fails over to this one";
    STANDBY_AWAITS_HANDOVER = "waiting for the other site to stop it and back it up";
    STANDBY_AWAITS_SHUTDOWN = "waiting for the guest to shut down";
    STANDBY_MAKING_LAST_BACKUP = "making the last backup";
    STANDBY_UNSCHEDULED = "no schedule backs it up to this repository";
    TASK_AWAITS_HOST = "waiting for a host";
    TASK_AWAITS_VM = "waiting for another operation on the VM";
    TASK_INTERRUPTED = "interrupted; waiting for another attempt";
    VM_IN_DRILL = "it belongs to a restore drill, and can only be stopped";
    vm_selected_and_excluded(vm: Word) = "{vm} is both selected and excluded";
}
