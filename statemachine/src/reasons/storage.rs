//! Reasons about storage domains, disks and guest files.

reasons! {
    disk_attached(vm: Word, disk: Word) = "it is attached to VM {vm}; run `quorate disk detach {disk} {vm}`";
    disk_open_failed(disk: Word, why: Cause) = "disk {disk} cannot be opened on this host: {why}";
    domain_attached(domain: Word) =
        "it is attached; run `quorate storage detach {domain}`, or add --force if it is permanently lost";
    domain_not_imported(domain: Word) = "storage domain {domain} is not imported";
    domain_on_other_host(domain: Word) = "storage domain {domain} is local to another host";
    DOMAIN_OUTSIDE_CLUSTER =
        "it is local to a host outside the VM's cluster; choose another domain with --storage, or send the request to \
         a host of that cluster";
    domain_unreachable(domain: Word, why: Cause) = "it cannot reach storage domain {domain}: {why}";
    file_open_failed(file: Text, why: Cause) = "{file} cannot be opened on this host: {why}";
    iscsi_login_failed(target: Word, causes: Text) = "cannot log in to iSCSI target {target} at {causes}";
    // Stored events differ from a failure only by this text, so it must not change.
    JOB_CANCELED = "it was cancelled";
    link_target_not_allowed(file: Text, target: Text) =
        "{file} resolves to {target}, which is not under an allowed path of this host";
    LOCATION_IN_USE = "it already uses that location";
    move_or_allow_path(allowed: Text) =
        "move it, or add its directory to allowed_paths in hostd.toml and restart hostd (keep the current entries: \
         {allowed})";
    NFS_PATH_INVALID = "must have the form SERVER:/PATH";
    no_disk_to_snapshot(vm: Word) = "it has no exclusive writable disk; run `quorate disk attach DISK {vm}`";
    path_not_allowed(file: Text) = "{file} is not under an allowed path of this host";
    pool_exhausted(pool: Word) = "all its VMs are taken; enlarge it with `quorate pool set {pool} --size N`";
    POOL_HAS_STATE = "making it stateless would discard the data of its VMs; create another pool";
    pool_size_invalid(max: Word) = "a pool can have at most {max} VMs, and cannot prestart more than its size";
    SNAPSHOT_MEMORY_INCOMPATIBLE =
        "no host of its cluster can load the memory of the snapshot; restore it with --without-memory";
    upload_incomplete(disk: Word) = "waiting for the rest of the file; run `quorate disk upload FILE --name {disk}`";
    upload_or_allow_path(allowed: Text) =
        "upload it with `quorate disk upload` and specify it as disk:NAME, or add its directory to allowed_paths in \
         hostd.toml and restart hostd (keep the current entries: {allowed})";
    vm_in_transition(vm: Word) = "it is neither up nor down, or a hot-plug is in progress; see `quorate vm show {vm}`";
    vm_not_stopped(vm: Word) = "it must be stopped for this operation; run `quorate vm stop {vm}`";
    WITNESS_WITHOUT_STORAGE = "it is a witness, which uses no storage";
}
