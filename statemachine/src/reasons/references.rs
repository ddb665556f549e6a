//! References between objects.

reasons! {
    affinity_group_last_host(group: Word) =
        "it is the only host that affinity group {group} allows; change the group with `quorate affinity set {group}`";
    cluster_change_local_disk(object: Text, disk: Word) =
        "{object} would lose access to its local disk {disk}; first move that disk to a shared storage domain";
    group_still_required(network: Word) =
        "network {network} requires it; run `quorate network set {network} --require-group none`";
    NAME_STILL_REFERENCED = "this name is not available; choose another name";
    project_owns_many(count: Word, objects: Text, project: Word) =
        "{count} objects still belong to it, including {objects}; delete or reassign those that \
         `quorate project show {project}` lists";
    project_still_owns(object: Text) = "it still owns {object}; delete that, or move it with `quorate project assign`";
    referenced_object_missing(object: Text) =
        "it refers to the missing {object}; add that again, or remove the reference";
    referenced_storage_missing(object: Text) =
        "this site no longer has its {object}; run `quorate storage import`, or remove the reference";
    snapshot_memory_needs_object(object: Text) =
        "its saved memory needs the missing {object}; restore the snapshot without its memory";
    template_domain_lost(domain: Word) =
        "the template's disks were on the deleted storage domain {domain}; run `quorate storage import`";
    USED_BY_HIDDEN_OBJECT = "an object that you have no role on uses it; contact a site admin";
    used_by_snapshot(vm: Word, snapshot: Text) = "in use by a snapshot; run `quorate snapshot delete {vm} {snapshot}`";
}
