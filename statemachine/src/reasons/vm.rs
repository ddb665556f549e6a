//! Reasons about the state of a VM.

reasons! {
    ABORT_FAILED = "a host reported a failure";
    ABORT_GUEST_EXITED = "the guest exited";
    ABORT_SOURCE_LOST = "the source host was lost";
    ABORT_TARGET_LOST = "the target host was lost";
    BOOT_ORDER_NEEDS_FIRMWARE = "direct kernel boot has none; add `--firmware uefi` or `--firmware bios`";
    DEVICE_CHANGE_WHILE_POWERING_DOWN = "it is powering down; change its devices when it is down";
    DISKS_NOT_READY = "its disks are not ready yet; see `quorate job list --all`, and try again";
    feature_needs_uefi(feature: Text) = "{feature} requires UEFI; add `--firmware uefi`";
    host_in_other_cluster(vm: Word) =
        "the requested host is in another cluster; to move the stopped VM there, run `quorate vm set {vm} --cluster \
         NAME`";
    hot_plug_in_progress(vm: Word) = "a hot-plug or hot-unplug is in progress; see `quorate vm show {vm}`";
    MERGE_STILL_STOPPING = "a canceled merge of its disks has not stopped yet; try again in a moment";
    migration_vm_not_running(vm: Word) = "only a running VM can be migrated; `quorate vm start {vm}` chooses a host";
    MIGRATION_VM_NOT_UP =
        "it is neither up nor paused by a user; a guest that is paused on an error cannot be migrated";
    PROBE_NOT_RESPONDING = "not responding";
    reboot_cannot_start(why: Cause) = "it could not start again: {why}";
    reboot_discards_pool_vm(vm: Word) =
        "a shutdown returns it to its pool and discards its data; run `quorate guest reboot {vm}`";
    REBOOT_VM_NOT_UP = "it is paused or still starting, so it would miss the power button; wait until it is up";
    RELEASE_CLASS_HOST_NOT_RESPONDING = "its release class cannot change until its host responds again";
    RELEASE_CLASS_IN_TRANSITION = "its release class cannot change during a migration, suspend or resume";
    RELEASE_CLASS_NEEDS_RESTART = "its permit cannot change to this release class; stop and start the VM";
    secure_boot_vcpu_limit(vcpus: Word, max: Word) =
        "{vcpus} is too many for Secure Boot; use 1 to {max}, or `--secure-boot false`";
    SUSPEND_VM_NOT_UP = "it is not up; a paused or booting guest cannot be suspended";
    SUSPEND_WHILE_RESUMING = "it is resuming; suspend it when it is up";
    transitional_device_limit(max: Word, devices: Word) =
        "the BIOS has I/O ports for {max} disks and NICs, and this VM has {devices}, including any cloud-init disk; \
         remove some, or use `--virtio-transitional false` if the guest runs Linux 4.0 or later";
    TRANSITIONAL_NEEDS_BIOS = "guests with drivers older than virtio 1.0 require BIOS firmware; add `--firmware bios`";
    UEFI_NEEDS_DISK =
        "UEFI needs a disk for its variables, and the VM has no exclusive file-backed disk; add one with `--size \
         20GiB`, specify a file or device with `--uefi-variables PATH`, or use `--firmware bios`";
    VARIABLES_NEED_UEFI = "they require UEFI firmware; add `--firmware uefi`";
    vm_already_migrating(vm: Word) = "it is already migrating; wait, or run `quorate vm cancel-migration {vm}`";
    vm_delete_protected(vm: Word) =
        "it has delete protection; turn that off first: `quorate vm set {vm} --delete-protection false`";
    vm_host_not_responding(host: Word) = "its host {host} is not responding";
    vm_may_be_running(vm: Word) = "it is running, or may be running; stop it first: `quorate vm stop {vm}`";
    vm_migrating(vm: Word) = "it is migrating; wait, or run `quorate vm cancel-migration {vm}`";
    VM_NOT_MIGRATING = "it is not migrating, or the migration has already completed";
    vm_not_running(operation: Text, vm: Word) = "only a running VM can be {operation}; run `quorate vm start {vm}`";
    VM_POWERING_DOWN = "it is powering down; start it when it is down";
    VM_RESUMING = "it is resuming; wait until it is up";
    vm_suspended(vm: Word) =
        "it is suspended; resume it with `quorate vm start {vm}`, or discard its saved memory with `quorate vm stop \
         {vm} --power-off`";
    vm_suspended_elsewhere(host: Word) = "it is suspended on {host}, and resumes only there";
    VM_SUSPENDING = "it is being suspended; wait until that is done";
}
