//! Reasons about backups, restores and standby VMs.

reasons! {
    ACCESS_KEY_NEEDS_S3 = "only an S3 repository has an access key";
    BACKUP_BANDWIDTH_ZERO = "must be at least 1 MiB/s";
    backup_device_not_found(vm: Word, device: Text) =
        "the definition of VM {vm} has no hard disk {device}; see `quorate vm show {vm}`";
    backup_disk_not_found(disk: Text, disks: Text) = "the backup has no disk {disk}; it has {disks}";
    BACKUP_DISKS_MISMATCH = "its disks do not match its definition";
    backup_from_other_site(detail: Text) = "another site has made this backup: {detail}";
    BACKUP_GROUP_CUT_MISSED = "its disks were not paused together with those of the other VMs of its group";
    backup_group_in_progress(group: Word) = "it is in backup group {group}; run `quorate backup wait {group}`";
    backup_group_member_busy(vm: Word) = "VM {vm} of its group has been busy with other operations for 6 hours";
    backup_group_member_failed(vm: Word, why: Cause) = "the backup of VM {vm} of its group failed: {why}";
    backup_group_member_not_held(vm: Word, seconds: Word) =
        "VM {vm} of its group did not pause its disks within {seconds} s; check its guest agent and its storage";
    backup_group_member_not_ready(vm: Word, seconds: Word) =
        "VM {vm} of its group did not begin its checkpoint within {seconds} s; see `quorate job list`";
    BACKUP_GROUP_OF_ALL = "a group needs named VMs or tags, and cannot have all VMs";
    backup_group_size_invalid(max: Word) = "a backup group has 2 to {max} different VMs";
    BACKUP_GROUP_SPANS_PROJECTS = "the VMs of a backup group must belong to one project";
    BACKUP_ID_INVALID = "must be 64 hexadecimal digits";
    backup_in_progress(repository: Word, task: Word) =
        "its backup to {repository} is in progress; run `quorate backup wait {task}`";
    backup_in_use(reader: Reason, object: Text) = "{reader} uses {object}; see `quorate backup status`";
    backup_mount_failed(repository: Word, why: Cause) = "cannot mount the backup in repository {repository}: {why}";
    BACKUP_OBJECT_AWAITS_VM = "it was created for a VM that does not have it; attach it, or delete it";
    BACKUP_OBJECT_EXCLUDED = "a VM excludes it from backups; see `quorate disk set --backup`";
    BACKUP_OBJECT_GONE = "it was deleted, or lost with its storage domain; see `quorate backup restore-lost`";
    BACKUP_OBJECT_HAS_OWNER = "it belongs to a VM or a template; back up that one";
    BACKUP_OBJECT_UNAVAILABLE = "a storage domain with its data is not active; see `quorate storage list`";
    backup_object_written(vm: Word) =
        "VM {vm} can write to it, and it has no snapshots; stop the VMs that write to it for its backup";
    backup_unreadable(repository: Word, why: Cause) = "cannot read the backup in repository {repository}: {why}";
    backup_used_by_job(job: Word) = "job {job} restores this backup; run `quorate job wait {job}`";
    BACKUP_VM_BUSY = "the VM has been busy with other operations for 6 hours";
    backup_volume_invalid(volume: Word) = "{volume} refers to a backup, but is no raw base of this domain";
    BACKUPS_DAMAGED = "some backups are damaged, and `quorate backup list` marks them";
    backups_damaged_with_cause(why: Cause) = "some backups are damaged, and `quorate backup list` marks them: {why}";
    CANCELED_BY_FAILOVER = "an unplanned failover has canceled it";
    checkpoint_failed(why: Cause) = "cannot create the checkpoint: {why}";
    CHECKPOINT_UNAVAILABLE = "its checkpoint was deleted, or a storage domain is not active";
    CLAIM_UNPUBLISHED = "its claim is not in the repository yet";
    claimed_by_other_site(site: Word, vm: Word) =
        "site {site} has the claim to run it; stop it and run `quorate standby create {vm}`";
    CLAIMS_UNREAD = "hosts that have booted start it only after the claims are read";
    COPY_JOB_CYCLE = "it is this repository, or gets its backups from it; choose another one";
    disk_unmanaged(path: Text, vm: Word) = "{path} is not on a storage domain; run `quorate disk adopt {vm}`";
    drill_agent_timeout(timeout_s: Word) = "the guest agent did not respond within {timeout_s} s";
    drill_console_timeout(text: Text, timeout_s: Word) =
        "the serial console did not show \"{text}\" within {timeout_s} s";
    drill_in_progress(vm: Word) = "its restore drill is in progress; wait, or run `quorate backup drill {vm} --cancel`";
    DRILL_INTERVAL_OUT_OF_RANGE = "must be between an hour and a year";
    DRILL_RESULT_TIMEOUT = "no host reported a result in time";
    DRILL_TEMPORARY_VM_DELETED = "the temporary VM was deleted";
    DRILL_TIMEOUT_OUT_OF_RANGE = "must be between 1 second and 2 hours";
    DRILL_VM_DELETED = "the VM was deleted";
    FAILOVER_AFTER_FAILED_UPDATE =
        "its last update has failed, so it would stop there and not start here; fix what `quorate standby list` \
         shows, and retry the update with `quorate standby create`";
    FAILOVER_IN_PROGRESS = "its planned failover has not ended; wait, or run `quorate standby cancel`";
    GUEST_STOPPED = "the guest stopped";
    guest_stopped_with_cause(why: Cause) = "the guest stopped: {why}";
    HANDOVER_DECLINED = "the other site did not hand it over; see `quorate standby list` there";
    handover_failed(why: Cause) = "its handover to another site failed: {why}";
    HANDOVER_IN_PROGRESS = "this site is handing it over; to keep it, run `quorate standby cancel`";
    host_claims_unread(repository: Word) =
        "the failover claims in repository {repository} were not read since it booted; see `quorate standby list`";
    INTERVAL_OUT_OF_RANGE = "must be between 5 minutes and a year";
    JOB_ENDED = "the job has ended";
    LAST_BACKUP_WITHOUT_RESULT = "its last backup has no result";
    LIVE_RESTORE_BACKUP_DAMAGED =
        "this backup is damaged, so its live restore could never complete; choose another one";
    LIVE_RESTORE_DISK_DETACHED =
        "its live restore is not complete; attach it to a VM, and run `quorate backup resume VM`";
    LIVE_RESTORE_DURING_HOT_PLUG = "a hot-plug is in progress; try again when it has ended";
    live_restore_incomplete(vm: Word) = "its live restore is not complete; run `quorate backup resume {vm}`";
    live_restore_repeated(vm: Word) =
        "its last live restore is not complete; restore without `--live`, or first return to one of the snapshots in \
         `quorate snapshot list {vm}`";
    LIVE_RESTORE_UNMOUNTED = "its live restore is not complete, and its backup is not mounted here";
    mapped_network_missing(network: Text) = "this site has no network {network}; see `quorate network list`";
    no_current_backup(vm: Word) = "it has no current backup; run `quorate backup create {vm}`, or use --backup";
    NO_DISK_TO_BACK_UP = "it has no exclusive writable disk";
    NO_DRILL_HOST = "no host is up to run its drill; see `quorate host list`";
    NO_DRILL_IN_PROGRESS = "it has no restore drill in progress";
    NO_HANDOVER_SITE = "no site would hand it over; if it runs nowhere, make an unplanned failover";
    NO_HOST_REACHES_DISKS = "no host that is up reaches its disks; see `quorate storage list`";
    NO_LIVE_RESTORE = "it has no unfinished live restore";
    NO_LOST_DISK_IN_BACKUP = "it has lost none of the disks in this backup; see `quorate backup status`";
    NO_SITE_BACKUP_REPOSITORY =
        "no repository gets it; create one, or run `quorate backup repository set NAME --site-backup true`";
    OWNED_BY_DRILL = "it belongs to a restore drill";
    READER_DRILL = "a restore drill";
    READER_LIVE_RESTORE = "a live restore";
    recovery_key_unconfirmed(repository: Word) =
        "it has backups, and this site may have the only copy of its recovery key; save the key (`quorate backup \
         repository key {repository}`) and confirm it";
    REPOSITORY_APPEND_ONLY =
        "it is append-only; run `quorate backup repository maintain` on a machine with credentials that can delete";
    REPOSITORY_CHECK_HOST_DOWN = "only hosts that are up can be checked";
    REPOSITORY_CHECK_TIMEOUT = "the check of the repository timed out";
    repository_damaged(why: Cause) = "the repository has damaged files: {why}";
    repository_in_domain(domain: Word) =
        "the repository is inside storage domain {domain}, and would be lost with its disks; use separate storage";
    repository_in_maintenance(task: Word) =
        "its maintenance may remove this backup; run `quorate backup wait {task}` or `quorate backup cancel {task}`";
    REPOSITORY_IS_COPY = "the directory has a separate copy of it; mount the same file system on all hosts";
    repository_location_in_use(location: Text, repository: Word) = "{location} is already the repository {repository}";
    repository_maintenance_running(task: Word) = "its maintenance is in progress; run `quorate backup wait {task}`";
    repository_on_root(hosts: Text) =
        "the directory is on the root file system of {hosts}; check that its shared storage is mounted";
    REPOSITORY_REQUIRED = "needs a repository";
    repository_unchecked_on_hosts(hosts: Text, why: Cause) = "the repository was not checked on {hosts}: {why}";
    repository_unmounted(path: Text, hosts: Text) =
        "/etc/fstab lists {path}, which is not mounted on {hosts}; a later mount hides what is written there";
    repository_unusable_on_hosts(hosts: Text, why: Cause) = "the repository is not usable on {hosts}: {why}";
    repository_used_by_copy_job(target: Word) =
        "a copy job reads it; run `quorate backup repository set {target} --copy-from none`";
    repository_used_by_job(job: Word) = "job {job} restores from it; run `quorate job wait {job}`";
    repository_used_by_schedule(schedule: Word) = "a schedule uses it; run `quorate backup schedule delete {schedule}`";
    REPOSITORY_USED_BY_STANDBY = "VMs are replicated through it; see `quorate standby list`";
    repository_used_by_task(task: Word) =
        "backup task {task} uses it; run `quorate backup wait {task}` or `quorate backup cancel {task}`";
    restore_cluster_missing(cluster: Word) = "the site has no cluster {cluster}, so the VM is in the default cluster";
    restore_disk_differs(device: Word) = "the device {device} has another disk than in the backup";
    restore_disk_excluded(disk: Word) = "disk {disk} is left out, because it was excluded from backups";
    restore_disk_kept(disk: Word) = "disk {disk} is not in the backup, and keeps its content";
    restore_disk_kept_excluded(disk: Word) = "disk {disk} is excluded from backups, and keeps its content";
    restore_disk_lost(device: Word, vm: Word) = "it has lost its disk {device}; run `quorate backup restore-lost {vm}`";
    restore_disk_not_in_vm(device: Word) =
        "the backup has the disk {device}, and the VM does not; choose disks with --disk, or restore a copy with --as \
         NAME";
    restore_disk_omitted(disk: Word) =
        "disk {disk} is left out: shareable and read-only disks are not in the backup of a VM";
    RESTORE_DISK_SPLIT = "it has volumes on several storage domains; finish its move with `quorate disk move`";
    RESTORE_DISKS_EXCLUDED = "all of its disks that the backup has are excluded now; choose disks with --disk";
    restore_gap(disk: Text, length: Word, offset: Word) =
        "disk {disk} has zeros in place of {length} unreadable bytes at offset {offset}";
    restore_gaps_total(count: Word, backup: Word) =
        "the disks have {count} such gaps in all; see `quorate backup show {backup}`";
    RESTORE_ISO_MISSING = "a CD-ROM drive is empty, because the site no longer has its ISO image";
    RESTORE_OBJECT_CHANGED = "it has changed since this backup, and those changes are not restored";
    RESTORE_DISK_OF_VM = "it has used the disk since that backup; run `quorate backup restore-lost`, or restore a copy with --as NAME";
    RESTORE_OBJECT_EXISTS = "it exists, and has lost no data; restore a copy with --as NAME";
    restore_object_renamed(name: Word) = "another disk has the name {name}, so this one gets a suffix";
    RESTORE_UNSCHEDULED = "no backup schedule selects the restored VM; see `quorate backup schedule set`";
    RETENTION_EMPTY = "it keeps no backup; give at least one count, such as `--keep 14d`";
    RPO_BELOW_MINIMUM = "must be at least 5 minutes";
    RPO_TOO_SHORT = "must be longer than the interval, because a backup takes time";
    S3_CREDENTIALS_REQUIRED = "S3 needs an access key id and a secret access key";
    SCHEDULE_SELECTION_INVALID = "select either all VMs, or VMs by name and by tag";
    schedule_too_many_vms(max: Word) = "a schedule can name at most {max}; use a tag";
    SETTING_NEEDS_S3 = "only an S3 repository can have a proxy or be append-only";
    SITE_ON_HOLD = "the restored site is on hold; run `quorate site resume`";
    STANDBY_APPLYING_BACKUP = "applying a backup";
    STANDBY_APPLYING_LAST_BACKUP = "applying the last backup";
    STANDBY_AWAITS_BACKUP = "waiting for a backup from the site that runs it";
    STANDBY_AWAITS_FAILOVER = "no site runs it until it fails over to this one";
    STANDBY_AWAITS_HANDOVER = "waiting for the other site to stop it and back it up";
    STANDBY_AWAITS_SHUTDOWN = "waiting for the guest to shut down";
    STANDBY_COPY_INCOMPLETE = "this site has no complete copy of it yet; see `quorate standby list`";
    standby_disk_excluded(disk: Word) =
        "its disk {disk} is shareable, read-only or excluded, and so not in its backups; detach it";
    standby_disk_id_conflict(vm: Word) =
        "it has the ID of a disk that VM {vm} now has on the other site; detach it here and activate its domain";
    standby_lacks_disk(disk: Word) =
        "it lacks the shareable, read-only or excluded disk {disk}; detach that on the other site";
    STANDBY_MAKING_LAST_BACKUP = "making the last backup";
    STANDBY_NAME_TAKEN = "this site has another VM of that name; rename one of them";
    STANDBY_NEEDS_DELETE = "it is a standby VM, which could then run on two sites; remove it with `quorate vm delete`";
    STANDBY_ON_OWN_SITE = "it belongs to this site; run `quorate standby create` on the second site";
    standby_other_repository(repository: Word) =
        "it is replicated through repository {repository}, and can use only one";
    STANDBY_POOL_VM = "the VMs of a pool cannot be replicated";
    STANDBY_UNSCHEDULED = "no schedule backs it up to this repository";
    standby_update_failed(why: Cause) = "its update failed: {why}";
    TASK_AWAITS_GROUP = "waiting until all VMs of its group are idle";
    TASK_AWAITS_HOST = "waiting for a host";
    TASK_AWAITS_VM = "waiting for another operation on the VM";
    TASK_CANCELED = "it was canceled";
    TASK_DISKS_CHANGED = "its disks were changed by a storage job";
    TASK_HOST_LOST = "its host stopped responding";
    TASK_INTERRUPTED = "interrupted; waiting for another attempt";
    task_interrupted_repeatedly(count: Word, why: Cause) = "it was interrupted {count} times: {why}";
    TASK_RESULT_MISMATCH = "it belongs to another kind of task";
    TASK_RESULT_TOO_LARGE = "it lists too many problems";
    TIME_OF_DAY_INVALID = "must be between 00:00 and 23:59";
    too_many_backup_tasks(max: Word) = "the limit of {max} active tasks is reached; see `quorate backup tasks`";
    too_many_drills(max: Word) = "at most {max} run at once; see `quorate backup status`";
    too_many_network_mappings(max: Word) = "at most {max} can be mapped";
    too_many_replicas(max: Word) = "a site can replicate at most {max}";
    VM_IN_DRILL = "it belongs to a restore drill, and can only be stopped";
    VM_IS_STANDBY = "it is a standby copy of another site's VM; change it there, or run `quorate standby failover`";
    vm_lost_disks(vm: Word) = "it has lost disks; run `quorate storage import`, or `quorate backup restore-lost {vm}`";
    VM_NOT_REPLICATED = "it is not replicated; see `quorate standby list`";
    vm_selected_and_excluded(vm: Word) = "{vm} is both selected and excluded";
}
