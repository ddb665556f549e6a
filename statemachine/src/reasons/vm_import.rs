//! Reasons about VMs that are imported from a running site.

reasons! {
    import_disk_held(vm: Word) =
        "it shares a writable disk with VM {vm}, which is being imported; cut that VM over first, or detach the disk";
    IMPORT_ID_IN_USE = "this site already has a VM with its ID; delete that VM, or skip it in the plan";
    IMPORT_NEEDS_CREATING = "a new import record must be in the phase `creating`";
    IMPORT_NEEDS_UNREPLICATED =
        "another site may start its standby copy; run `quorate standby disable` before the rollback";
    IMPORT_NEEDS_VM = "it does not exist on this site; run the step `apply` of `quorate import` again";
    import_phase_change(from: Word, to: Word) =
        "its import cannot go from the phase {from} to {to}; run the interrupted step of `quorate import` again";
    IMPORT_RECORD_IN_CREATION = "its import has not created all of its disks; delete the VM instead of the record";
    import_record_needed(source: Word, vm: Word) =
        "its import record has the settings to restore on the source; roll it back first, with `quorate import \
         ovirt {source} rollback {vm}`";
    IMPORT_RECORD_NEEDS_FORCE =
        "it may still run on the source, and deleting its import record would let it start here too; complete the \
         cutover, or set `force` if the source is gone";
    import_revision_stale(revision: Word) =
        "its import record has changed to revision {revision}; check whether another importer is running, and retry";
    import_source_differs(source: Word) = "it is being imported from {source}; use that URL, or delete the VM";
    IMPORT_SOURCE_INVALID = "it is empty or has spaces; specify the URL of the source";
    too_many_imports(max: Word) = "a site has at most {max} import records; finish the imports that are complete";
    vm_held_by_import(source: Word, vm: Word) =
        "it is being imported and may still run on the source; cut it over first, with `quorate import ovirt \
         {source} cutover {vm}`";
    vm_import_rolling_back(source: Word, vm: Word) =
        "it is returning to the source; complete the rollback, with `quorate import ovirt {source} rollback \
         {vm}`; the step `cutover` moves it here again";
}
