//! Reasons about storage domains, disks and guest files.

reasons! {
    CLONE_DIFFERS_FROM_SOURCE =
        "a clone must keep the firmware, the machine type and the disks of its source; change them afterwards";
    copy_too_small(disk: Word, size: Text) = "{disk} has a size of {size}, and a copy cannot be smaller";
    DISK_OF_REMOVED_DOMAIN = "a disk of a removed storage domain";
    DELETED_DISK_WITH_VOLUMES = "a deleted disk whose volumes still exist";
    DIRECT_LUN_IN_TEMPLATE = "a template cannot have a direct LUN; detach it from the VM first";
    DIRECT_LUN_INVALID = "a direct LUN is `lun:` followed by its WWID as `multipath -ll` prints it";
    DIRECT_LUN_NEEDS_SITE_ADMIN = "attaching a direct LUN needs the role admin on the site";
    direct_lun_not_copied(path: Word) =
        "{path} is a direct LUN, which no snapshot, clone or backup can include; choose the other disks with `snapshot \
         create --disk`, give it the option `backup=false` for backups, or detach it";
    DIRECT_LUN_NOT_RAW = "a direct LUN is always raw; remove the option `format`";
    disk_attached(vm: Word, disk: Word) = "it is attached to VM {vm}; run `quorate disk detach {disk} {vm}`";
    DISK_BEING_CREATED = "it is still being created; see `quorate job list`";
    disk_cannot_shrink(size: Text) = "its size is {size}, and a disk cannot shrink";
    disk_in_other_vm_snapshots(vm: Word, disk: Word) =
        "snapshots of VM {vm} include it; delete them, or run `quorate disk copy {disk} NAME`";
    disk_in_snapshot(vm: Word, snapshot: Text) =
        "a snapshot includes it; run `quorate snapshot delete {vm} {snapshot}`";
    disk_in_template(template: Word, version: Word) =
        "it belongs to a template; run `quorate template delete {template}@{version}`";
    DISK_IS_HARD_DISK = "it is a hard disk; attach it with --disk";
    DISK_IS_ISO = "it is an ISO image; attach it with --cdrom";
    DISK_IS_VARIABLES = "it contains UEFI variables; attach it with --uefi-variables";
    DISK_MUST_BE_RAW = "ISO images and shareable disks must be raw: use sparse or preallocated";
    DISK_NEEDS_MERGE = "its layers must be merged first; see `quorate job list --all`";
    DISK_NEEDS_NEW_LAYER =
        "a host failed while changing its top layer, so it needs a new layer first; see `quorate job list --all`";
    disk_backs_other(disk: Word) = "disk {disk} is an overlay on one of its snapshots; delete or move that disk first";
    DISK_NOT_OVERWRITABLE = "UEFI variables and template disks cannot be overwritten";
    SPARSIFY_FULLY_ALLOCATED = "it is preallocated, or raw and either encrypted or on LUNs; make a thin copy with `quorate disk copy`";
    SPARSIFY_NEEDS_HARD_DISK = "ISO images, UEFI variables and the disks of templates cannot be sparsified";
    SPARSIFY_NEEDS_STOP = "its VM is running; stop the VM first, or run `fstrim` in the guest";
    disk_delete_protected(disk: Word) =
        "the disk has delete protection; turn that off first: `quorate disk set {disk} --delete-protection false`";
    disk_domain_detached(domain: Word) =
        "its storage domain {domain} is detached, so an import would undo the change; run `quorate storage activate \
         {domain}` first";
    DISK_OF_DRILL_HAS_NO_SETTINGS = "it belongs to a restore drill, which deletes it; change the original disk instead";
    DISK_NOT_RESIZABLE = "ISO images, UEFI variables and template disks cannot be resized";
    DISK_NOT_VARIABLES =
        "it is a hard disk, and UEFI variables are a raw disk of 2 MiB; upload saved variables with `quorate disk \
         upload FILE --size 2MiB --preallocated`";
    disk_open_failed(disk: Word, why: Cause) = "disk {disk} cannot be opened on this host: {why}";
    DISK_PARTLY_MISSING = "part of it is on a storage domain that is not in this site; run `quorate storage import`";
    disk_shared_with_running_vm(vm: Word) =
        "VM {vm} is using it as a shared or read-only disk; run `quorate vm stop {vm}`";
    disk_size_out_of_range(size: Text, max: Text) = "{size} is out of range; use 1 MiB to {max}";
    DISK_SIZE_REQUIRED = "an empty disk requires a size, such as `--size 20GiB`";
    disk_used_by_run_once(vm: Word) = "VM {vm} runs once with it; run `quorate vm stop {vm}`";
    DISK_VM_SUSPENDED = "its VM is suspended, and can resume only with unchanged disks";
    DOMAIN_ALREADY_IMPORTED = "it is already imported";
    domain_attached(domain: Word) =
        "it is attached; run `quorate storage detach {domain}`, or add --force if it is permanently lost";
    domain_exists(domain: Word) = "it already exists in this site; see `quorate storage show {domain}`";
    domain_full(needed: Text, domain: Word) =
        "it has no space for {needed}; delete disks or snapshots, or run `quorate storage extend {domain} --lun \
         DEVICE`";
    domain_has_protected_disks(disks: Text, disk: Word) =
        "it has disks with delete protection ({disks}); turn that off for each first: `quorate disk set {disk} \
         --delete-protection false`";
    domain_has_split_disk(disk: Word, domain: Word) =
        "disk {disk} has layers on it and on {domain}, because a move did not finish; with both domains active, run \
         `quorate disk move {disk} {domain}`";
    domain_in_other_data_center(domain: Word) = "storage domain {domain} is in another data center";
    domain_inactive(domain: Word) = "it is not active; run `quorate storage activate {domain}`";
    domain_not_imported(domain: Word) = "storage domain {domain} is not imported";
    DOMAIN_NOT_ISCSI = "it is not an iSCSI domain, so it has no portals";
    domain_on_other_host(domain: Word) = "storage domain {domain} is local to another host";
    DOMAIN_ON_WITNESS = "a witness uses no storage; run the command on another host";
    DOMAIN_OUTSIDE_CLUSTER =
        "it is local to a host outside the VM's cluster; choose another domain with --storage, or send the request to \
         a host of that cluster";
    DOMAIN_PHASE_INVALID = "must be active, maintenance or detached";
    domain_removed(domain: Word) = "storage domain {domain} was removed";
    domain_space_critical(free: Text, reserved: Text) =
        "it has {free} free and reserves the last {reserved} for running guests; delete disks or snapshots, or \
         add space";
    domain_unavailable(status: Word, domain: Word) = "it is {status}; see `quorate storage show {domain}`";
    domain_uninitialized(domain: Word) =
        "its creation or import did not finish; run `quorate storage delete {domain}`, then create or import it again";
    domain_unreachable(domain: Word, why: Cause) = "it cannot reach storage domain {domain}: {why}";
    domain_used_by_vm(vm: Word) = "VM {vm} is using it; run `quorate vm stop {vm}`";
    FILE_DOMAIN_NOT_EXTENDABLE = "it is a file domain; grow its file system instead";
    file_open_failed(file: Text, why: Cause) = "{file} cannot be opened on this host: {why}";
    file_used_by_other_vm(vm: Word, path: Text) = "VM {vm} also uses {path}; detach it from one of the VMs";
    id_in_use(id: Word, holder: Cause) = "{id} is in use by {holder}; choose another id, or omit it";
    ID_RESERVED = "must not be all zeros or all ones, which mean that there is no UUID";
    image_size_invalid(max: Text) = "the image is empty, or larger than {max}";
    IMPORTED_DISK_DUPLICATE =
        "it also exists on this domain, because it was being moved; to import that copy, save this site's with \
         `quorate disk copy` and then delete it";
    imported_disk_shares_volume(disk: Word) = "{disk} would write to a volume of another disk";
    imported_volume_invalid(volume: Word) = "{volume} is on another domain too, or is too large";
    iscsi_login_failed(target: Word, causes: Text) = "cannot log in to iSCSI target {target} at {causes}";
    // Stored events differ from a failure only by this text, so it must not change.
    JOB_CANCELED = "it was cancelled";
    JOB_GUEST_STOPPED = "the guest stopped during the job";
    JOB_HOST_REMOVED = "its host was removed";
    job_host_unusable(host: Word, why: Cause) = "the job must run on host {host}, and {why}";
    job_in_progress(job: Word, description: Text) =
        "job {job} ({description}) is in progress; run `quorate job wait {job}` or `quorate job cancel {job}`";
    job_migration_aborted(vm: Word) = "the migration was aborted; see `quorate events --entity vm/{vm}`";
    job_needs_reserved_space(reserved: Text, domain: Word) =
        "the job would use the last {reserved}, which are reserved for running guests; delete disks, or run `quorate \
         storage extend {domain} --lun DEVICE` or `quorate storage set {domain} --critical SIZE`";
    JOB_SWITCHING_VOLUMES = "it is switching volumes, which cannot be undone; try again in a moment";
    layer_change_host_failed(host: Word) =
        "host {host} failed while changing its layers; bring the host back online, or run `quorate host delete {host}`";
    link_target_not_allowed(file: Text, target: Text) =
        "{file} resolves to {target}, which is not under an allowed path of this host";
    listed_twice(value: Text) = "{value} is listed twice";
    LOCAL_DOMAIN_WRONG_HOST = "a local domain must be created on the host that has the directory";
    LOCATION_IN_USE = "it already uses that location";
    lun_count_out_of_range(max: Word) = "a domain must have 1 to {max} LUNs";
    LUN_INVALID = "must be an absolute path, a WWID as `multipath -ll` prints it, or a LUN number of an iSCSI target";
    LUN_LAYOUT_MISMATCH = "its LUNs do not match the recorded layout";
    lun_listed_twice(lun: Text) = "{lun} is listed twice, or contains a comma";
    lun_not_shared(wwid: Word, vm: Text) =
        "LUN {wwid} is attached to VM {vm}; detach it there, or make it `shareable` in both VMs";
    lun_of_domain(wwid: Word, domain: Word) = "LUN {wwid} belongs to storage domain {domain}; specify another LUN";
    lun_of_vm(wwid: Word, vm: Word) = "LUN {wwid} is attached to VM {vm}; detach it first, or specify another LUN";
    MEMORY_SNAPSHOT_IN_RUN_ONCE =
        "restoring a memory snapshot would make its run-once settings permanent; take the snapshot without memory";
    memory_snapshot_vm_not_running(vm: Word) =
        "a memory snapshot requires a guest that is running with the disks of its definition; run `quorate vm start \
         {vm}`";
    migration_layers_not_copyable(disk: Word) =
        "it has layers on a storage domain that cannot be copied with its VM; first run `quorate disk move {disk} \
         DOMAIN`";
    migration_local_disk_stays(disk: Text, command: Text) =
        "it cannot migrate with the {disk}, which stays on its local storage domain; run `{command}`";
    MIRROR_INTERRUPTED = "the target host interrupted the copy of the disks";
    MIRROR_NOT_SYNCHRONIZED = "the target does not have the last writes to its local disks yet";
    MISSING_DISK_OF_SNAPSHOT = "a missing disk of a snapshot or template";
    missing_disk_of_vm(vm: Word) = "a missing disk of VM {vm}";
    move_or_allow_path(allowed: Text) =
        "move it, or add its directory to allowed_paths in hostd.toml and restart hostd (keep the current entries: \
         {allowed})";
    NFS_PATH_INVALID = "must have the form SERVER:/PATH";
    NFS_VERSION_INVALID = "must be 3, 4, 4.0, 4.1 or 4.2";
    NO_ACTIVE_DOMAIN = "no domain is active; see `quorate storage list`";
    no_disk_to_snapshot(vm: Word) = "it has no exclusive writable disk; run `quorate disk attach DISK {vm}`";
    NO_LOCAL_DOMAIN =
        "it has no active local storage domain for the VM's disks; on that host, run `quorate storage create NAME \
         --path DIRECTORY`";
    OVERWRITE_HAS_NO_IMAGE = "no image was written; write one, or cancel the job";
    OVERWRITE_NOT_WAITING =
        "it is not an overwrite that waits for data, or a write is in progress; see `quorate job list`";
    path_not_allowed(file: Text) = "{file} is not under an allowed path of this host";
    pool_exhausted(pool: Word) = "all its VMs are taken; enlarge it with `quorate pool set {pool} --size N`";
    POOL_HAS_STATE = "making it stateless would discard the data of its VMs; create another pool";
    POOL_NAME_TOO_LONG = "too long to append the numbers of its VMs";
    pool_size_invalid(max: Word) = "a pool can have at most {max} VMs, and cannot prestart more than its size";
    pool_vm_in_other_pool(pool: Word) = "it is a member of pool {pool}, and can be in only one";
    POOL_VM_OWNER_DIFFERS = "it belongs to another cluster or project than the pool; move it there first";
    POOL_VM_RESET_NOT_ALLOWED = "a stateless pool discards the data of its VMs; set allow_reset to accept that";
    portal_count_out_of_range(max: Word) = "a domain must have 1 to {max} portals";
    SHA256_INVALID = "must be 64 hexadecimal digits, as `sha256sum` prints them";
    snapshot_domain_inactive(snapshot: Text, domain: Word) =
        "it is not active, and has a disk of snapshot {snapshot}, which this site does not know; activate it, or run \
         `quorate storage delete {domain} --force` and then import both domains";
    SNAPSHOT_INCOMPLETE = "it does not include all disks of its VM";
    snapshot_lacks_disk(disk: Word) = "it does not include the hard disk {disk}";
    snapshot_disk_not_own(disk: Word) = "{disk} is not a writable disk of this VM alone; leave it out of the snapshot";
    SNAPSHOT_MEMORY_NEEDS_ALL_DISKS = "a snapshot with memory must include all disks; omit the memory or the list of disks";
    SNAPSHOT_NEEDS_ITS_DISKS = "a preview or a backup needs all its disks; delete the whole snapshot instead";
    SNAPSHOTS_READ_BY_BACKUP = "a backup in progress needs its snapshots; try again when that has ended";
    SNAPSHOT_MEMORY_INCOMPATIBLE =
        "no host of its cluster can load the memory of the snapshot; restore it with --without-memory";
    snapshot_preview_active(vm: Word) =
        "a snapshot preview is active; run `quorate snapshot commit {vm}` or `quorate snapshot undo {vm}`";
    snapshot_schedule_invalid(max: Word) =
        "the interval must be at least 1 minute, and 1 to {max} snapshots can be kept";
    snapshot_volume_mismatch(snapshot: Word) = "{snapshot} names a volume of another disk";
    space_needed(size: Text, why: Reason) = "this needs {size}, but {why}";
    STORAGE_ARGUMENT_INVALID = "must be 1 to 255 letters, digits and . - _ : @, and must not start with -";
    TEMPLATE_DISK_NOT_ATTACHABLE = "it belongs to a template and cannot be attached; copy it with `quorate disk copy`";
    template_used_by_pool(pool: Word) = "a pool uses it; run `quorate pool delete {pool}`";
    too_many_disks(max: Word) = "a site can have at most {max} disks";
    too_many_domains(max: Word) = "a site can have at most {max} domains";
    too_many_jobs(max: Word) =
        "the limit of {max} active jobs is reached; wait for some to finish (`quorate job list`)";
    TOO_MANY_LAYERS = "it has too many layers; delete some of its snapshots";
    too_many_pools(max: Word) = "a site can have at most {max} pools";
    too_many_snapshots(max: Word, max_layers: Word, vm: Word) =
        "a VM can have at most {max} snapshots, and a disk {max_layers} layers; delete a snapshot (`quorate snapshot \
         list {vm}`)";
    too_many_templates(max: Word) = "a site can have at most {max} templates";
    upload_incomplete(disk: Word) = "waiting for the rest of the file; run `quorate disk upload FILE --name {disk}`";
    upload_or_allow_path(allowed: Text) =
        "upload it with `quorate disk upload` and specify it as disk:NAME, or add its directory to allowed_paths in \
         hostd.toml and restart hostd (keep the current entries: {allowed})";
    VARIABLES_MOVE_NEEDS_STOP = "UEFI variables can be moved only while their VM is stopped";
    vm_disk_missing(disk: Word) =
        "its disk {disk} is not in this site; import the disk's domain (`quorate storage import`), restore the disk \
         (`quorate backup restore-lost`), or detach it";
    vm_paused_on_disk_error(vm: Word) =
        "it is paused on a disk error, see `quorate vm show {vm}`; if a storage domain is full, add space or run \
         `quorate disk move DISK DOMAIN`";
    vm_in_transition(vm: Word) = "it is neither up nor down, or a hot-plug is in progress; see `quorate vm show {vm}`";
    vm_not_stopped(vm: Word) = "it must be stopped for this operation; run `quorate vm stop {vm}`";
    VOLUME_EXTENTS_INVALID = "its volumes overlap, or lie outside its LUNs";
    WITNESS_WITHOUT_STORAGE = "it is a witness, which uses no storage";
}
