//! Reasons about the state of a VM.

reasons! {
    ABORT_FAILED = "a host reported a failure";
    ABORT_GUEST_EXITED = "the guest exited";
    ABORT_SOURCE_LOST = "the source host was lost";
    ABORT_TARGET_LOST = "the target host was lost";
    apic_id_too_large(id: Word, max: Word) =
        "the last vCPU would have APIC ID {id}, above {max}; use powers of two for cores and threads, or `--topology \
         none`";
    ATOMIC_PART_REPEATED = "it has two changes of the same kind; send them as separate requests";
    automatic_migration_disabled(vm: Word) = "automatic migration is disabled for it; run `quorate vm migrate {vm}`";
    automatic_migration_unneeded(host: Word) = "there is no reason to migrate it automatically from {host}";
    backing_chain_loop(path: Text, disk: Word) = "{path} occurs twice in the backing chain of {disk}";
    boot_device_not_found(device: Text, devices: Text) = "the VM has no device {device}; its devices are: {devices}";
    BOOT_ORDER_NEEDS_FIRMWARE = "direct kernel boot has none; add `--firmware uefi` or `--firmware bios`";
    bridge_nic_address(nic: Word) =
        "{nic} is on a bridge, where no addresses are assigned; set its address in the guest or with cloud-init";
    bridge_nic_profile(nic: Word) =
        "{nic} is on a bridge, which has no profiles; `quorate network adopt` turns the bridge into a network";
    burst_needs_rate(setting: Word) = "a burst requires {setting}";
    burst_out_of_range(burst: Word, setting: Word, rate: Word, min: Word, max: Word) =
        "a burst of {burst} is out of range for {setting} {rate}; use {min} to {max}";
    cdrom_is_writable_disk(path: Text) = "{path} is a writable disk of the VM; specify an ISO image";
    clock_offset_out_of_range(minutes: Word, hours: Word) =
        "{minutes} minutes is out of range; use -{hours}:00 to +{hours}:00";
    cloud_init_dhcp_twice(nic: Word) = "NIC {nic} is configured for DHCP twice";
    CLOUD_INIT_DNS_NEEDS_NIC = "name servers require a configured NIC; specify one, such as `NIC=dhcp`";
    CLOUD_INIT_HOSTNAME_INVALID =
        "the VM name is not a valid hostname; specify one of letters a-z, digits and - with --hostname";
    cloud_init_limit(count: Word, items: Text, max: Word) = "{count} {items} were specified; at most {max} are allowed";
    cloud_init_nic_missing(nic: Text) = "the VM has no NIC {nic}";
    cloud_init_two_gateways(nic: Word, first: Word, second: Word) =
        "NIC {nic} has two gateways of one address family, {first} and {second}; specify only one";
    cloud_init_value_invalid(value: Text, expected: Cause) = "invalid {value}: expected {expected}";
    cmdline_typographic_character(character: Text) =
        "{character} is a typographic character that kernels do not recognize; retype it as ASCII";
    count_out_of_range(max: Word) = "must be 1 to {max}";
    cpu_cap_out_of_range(cap: Word, min: Word, max: Word) =
        "{cap} % is out of range; use {min} to {max} % of a CPU thread";
    cpu_topology_mismatch(sockets: Word, cores: Word, threads: Word, vcpus: Word) =
        "{sockets} sockets x {cores} cores x {threads} threads is not {vcpus} vCPUs; specify a matching topology, or \
         `--topology none`";
    DEVICE_CHANGE_WHILE_POWERING_DOWN = "it is powering down; change its devices when it is down";
    device_name_duplicate(name: Word) = "a disk and a NIC are both named {name}";
    device_not_found(vm: Word, device: Text) = "VM {vm} has no disk or NIC {device}; see `quorate vm show {vm}`";
    device_unplugging(device: Word) = "its device {device} is being unplugged; add it after the unplug completes";
    disk_id_too_long(disk: Text, max: Word) = "{disk} is longer than {max} bytes";
    disk_listed_twice(disk: Word) = "{disk} is listed twice, or writes an image that another disk reads";
    disk_serial_invalid(disk: Word, max: Word) =
        "{disk}: use 1 to {max} printable ASCII characters, or omit the serial to use the disk's id";
    DISKS_NOT_READY = "its disks are not ready yet; see `quorate job list --all`, and try again";
    EXIT_REASON_INVALID = "a host reboot is reported by a new boot id, not by a guest exit";
    EXPECTED_GATEWAY = "an IP address, such as 192.0.2.1";
    EXPECTED_INTERFACE_ADDRESS = "an address with a prefix length, such as 192.0.2.5/24, or dhcp";
    EXPECTED_NAME_SERVER = "an IP address, such as 192.0.2.53";
    feature_needs_uefi(feature: Text) = "{feature} requires UEFI; add `--firmware uefi`";
    guaranteed_memory_out_of_range(mib: Word, min: Word, max: Word) =
        "{mib} MiB is out of range; use {min} MiB to the VM's memory of {max} MiB";
    guest_address_invalid(address: Word) = "{address} is not the address of an interface";
    guest_text_length(length: Word, max: Word) = "it is {length} bytes long; 1 to {max} are allowed";
    HA_WITH_OPERATOR_RELEASE =
        "a highly available VM restarts automatically, so it cannot have the release class operator";
    host_in_other_cluster(vm: Word) =
        "the requested host is in another cluster; to move the stopped VM there, run `quorate vm set {vm} --cluster \
         NAME`";
    hot_plug_in_progress(vm: Word) = "a hot-plug or hot-unplug is in progress; see `quorate vm show {vm}`";
    HUGE_PAGES_NOT_RECLAIMABLE = "the VM uses huge pages reserved on its host, which cannot be reclaimed";
    interface_name_invalid(name: Text, kind: Text, max: Word) =
        "{name} is not a valid {kind} name; use 1 to {max} letters, digits, -, _ and .";
    KERNEL_WITH_FIRMWARE = "firmware boots from the disks; for direct kernel boot, use `--firmware none --kernel PATH`";
    mac_not_unicast(mac: Word) = "{mac} is not a non-zero unicast address";
    memory_not_page_multiple(mib: Word, page_mib: Word) = "{mib} MiB is not a multiple of {page_mib} MiB";
    memory_out_of_range(min: Word, max: Word) = "must be {min} to {max} MiB";
    MERGE_STILL_STOPPING = "a canceled merge of its disks has not stopped yet; try again in a moment";
    mib_out_of_range(mib: Word, min: Word, max: Word) = "{mib} MiB is out of range; use {min} to {max}";
    MIGRATION_NESTED =
        "it uses nested virtualization (CPU model host-nested), which cannot be migrated; shut it down and start it on \
         another host";
    MIGRATION_TARGET_SUSPECTED = "it is suspected to have failed, so a migration to it cannot be committed";
    migration_vm_not_running(vm: Word) = "only a running VM can be migrated; `quorate vm start {vm}` chooses a host";
    MIGRATION_VM_NOT_UP =
        "it is neither up nor paused by a user; a guest that is paused on an error cannot be migrated";
    network_failed_on_vm_host(network: Word, why: Cause) = "network {network} has failed on its host: {why}";
    nic_network_and_bridge(nic: Word) = "{nic} has both a network and a bridge; specify only one";
    nic_unconnected(nic: Word) = "{nic} has neither a network nor a bridge; specify one";
    NO_BOOT_DEVICE = "the VM has nothing to boot from; specify a disk, a CD-ROM, or a kernel on the hosts";
    NO_FREE_PCI_SLOT = "the guest has no free PCI slot; unplug a device first";
    NOT_MIGRATION_TARGET = "it is not the target of this migration";
    PERCENT_INVALID = "must be 0 to 100 percent";
    probe_address_invalid(address: Word) = "{address} cannot be a guest's address";
    probe_invalid(text: Text) =
        "{text} is not a valid probe; use agent, tcp://192.0.2.5:22 or http://192.0.2.5:8080/healthz";
    PROBE_NOT_RESPONDING = "not responding";
    probe_path_invalid(path: Text) = "{path} is not a valid HTTP path";
    qcow2_not_shareable(disk: Word) = "{disk}: two VMs cannot write one qcow2 image; use raw";
    raw_with_backing_image(disk: Word) = "{disk}: a raw image cannot have a backing image";
    reboot_cannot_start(why: Cause) = "it could not start again: {why}";
    reboot_discards_pool_vm(vm: Word) =
        "a shutdown returns it to its pool and discards its data; run `quorate guest reboot {vm}`";
    REBOOT_VM_NOT_UP = "it is paused or still starting, so it would miss the power button; wait until it is up";
    RELEASE_CLASS_HOST_NOT_RESPONDING = "its release class cannot change until its host responds again";
    RELEASE_CLASS_IN_TRANSITION = "its release class cannot change during a migration, suspend or resume";
    RELEASE_CLASS_NEEDS_RESTART = "its permit cannot change to this release class; stop and start the VM";
    run_once_disks_unlisted(listed: Word, missing: Word) =
        "UEFI permanently deletes the boot entries of unlisted disks; use `--boot-order {listed},{missing}`";
    RUN_ONCE_EMPTY = "specify a boot order, a CD-ROM image or both; neither may be empty";
    run_once_order_persists(vm: Word, order: Word) =
        "UEFI would keep this order after the run, because the VM has no boot order that replaces it; set one first, \
         such as `quorate vm set {vm} --boot-order {order}`";
    run_once_vm_not_stopped(vm: Word) =
        "run once requires a VM that is stopped, and not suspended; run `quorate vm stop {vm}`";
    running_machine_type_full(machine: Word) =
        "the guest still runs as {machine}, which has no room for the device; stop the VM and start it first";
    sata_disk_invalid(disk: Word) =
        "{disk}: a SATA disk must be writable and have a block size of 512; use bus virtio or scsi";
    secure_boot_vcpu_limit(vcpus: Word, max: Word) =
        "{vcpus} is too many for Secure Boot; use 1 to {max}, or `--secure-boot false`";
    setting_out_of_range(setting: Word, value: Word, min: Word, max: Word) =
        "{setting} {value} is out of range; use {min} to {max}";
    SHUTDOWN_TIMED_OUT = "the guest did not shut down in time, and keeps running";
    slot_unavailable(slot: Word, max: Word) = "{slot} is already in use, or not in the range 1 to {max}";
    smbios_uuid_in_use(uuid: Word, vm: Text) =
        "{uuid} is in use by VM {vm}; specify another UUID, or change that VM first";
    smbios_uuid_reserved(uuid: Word) = "{uuid} means \"no UUID\" in SMBIOS; specify another UUID";
    static_address_on_overlay(nic: Word, address: Word, network: Word) =
        "NIC {nic} cannot send from {address}, because network {network} assigns its address; use `--address \
         {nic}=dhcp`, and choose an IPv4 address with `--nic id={nic},network={network},ip=ADDRESS`";
    SUSPEND_VM_NOT_UP = "it is not up; a paused or booting guest cannot be suspended";
    SUSPEND_WHILE_RESUMING = "it is resuming; suspend it when it is up";
    too_many_backing_images(disk: Word, count: Word, max: Word) =
        "{disk}: {count} backing images; at most {max} are allowed";
    too_many_devices(count: Word, max: Word) =
        "{count} disks and NICs were specified; at most {max} are allowed in total";
    too_many_instance_types(max: Word) = "a site can have at most {max} instance types";
    too_many_listed(count: Word, max: Word) = "{count} are listed; at most {max} are allowed";
    too_many_specified(count: Word, max: Word) = "{count} were specified; at most {max} are allowed";
    too_many_vms(max: Word) = "a site can have at most {max} VMs";
    transitional_device_limit(max: Word, devices: Word) =
        "the BIOS has I/O ports for {max} disks and NICs, and this VM has {devices}, including any cloud-init disk; \
         remove some, or use `--virtio-transitional false` if the guest runs Linux 4.0 or later";
    TRANSITIONAL_NEEDS_BIOS = "guests with drivers older than virtio 1.0 require BIOS firmware; add `--firmware bios`";
    UEFI_NEEDS_DISK =
        "UEFI needs a disk for its variables, and the VM has no exclusive file-backed disk; add one with `--size \
         20GiB`, specify a file or device with `--uefi-variables PATH`, or use `--firmware bios`";
    first_boot_value_invalid(setting: Word, max: Word) =
        "the value of {setting} is too long or has a control character; use one line of at most {max} bytes";
    SYSPREP_NAME_INVALID = "Windows would reject the computer name; use letters, digits and -, and not only digits";
    SYSPREP_NEEDS_FIRMWARE = "Windows requires `--firmware uefi` or `--firmware bios`; otherwise use `--no-sysprep`";
    UNATTEND_LACKS_PASSWORD = "it does not use the VM's password; write $AdminPassword$ in it, or omit the password";
    UNATTEND_NEEDS_FIRMWARE =
        "Windows requires `--firmware uefi` or `--firmware bios`; for direct kernel boot, use `--no-unattend`";
    unplugging_disk_holds_file(path: Text) =
        "a disk that is being unplugged has {path} open; add it again after the unplug completes";
    upgrade_machine_type(max: Word, machine: Word) = "for up to {max}, upgrade with `--machine {machine}`";
    variables_file_is_disk(path: Text) = "{path} is a disk of the VM; specify another file";
    VARIABLES_NEED_UEFI = "they require UEFI firmware; add `--firmware uefi`";
    vm_already_migrating(vm: Word) = "it is already migrating; wait, or run `quorate vm cancel-migration {vm}`";
    vm_delete_protected(vm: Word) =
        "it has delete protection; turn that off first: `quorate vm set {vm} --delete-protection false`";
    vm_disk_delete_protected(disk: Word, vm: Word) =
        "its delete protection keeps disk {disk} attached; turn that off first: `quorate vm set {vm} \
         --delete-protection false`";
    vm_host_not_responding(host: Word) = "its host {host} is not responding";
    vm_may_be_running(vm: Word) = "it is running, or may be running; stop it first: `quorate vm stop {vm}`";
    vm_migrating(vm: Word) = "it is migrating; wait, or run `quorate vm cancel-migration {vm}`";
    VM_NOT_MIGRATING = "it is not migrating, or the migration has already completed";
    vm_not_running(operation: Text, vm: Word) = "only a running VM can be {operation}; run `quorate vm start {vm}`";
    vm_shutting_down(vm: Word) =
        "it is shutting down; wait until it is down or the shutdown times out, or run `quorate vm stop {vm} --power-off`";
    VM_POWERING_DOWN = "it is powering down; start it when it is down";
    VM_RESUMING = "it is resuming; wait until it is up";
    vm_suspended(vm: Word) =
        "it is suspended; resume it with `quorate vm start {vm}`, or discard its saved memory with `quorate vm stop \
         {vm} --power-off`";
    vm_suspended_elsewhere(host: Word) = "it is suspended on {host}, and resumes only there";
    VM_SUSPENDING = "it is being suspended; wait until that is done";
    WINDOWS_NEEDS_FIRMWARE =
        "Windows requires `--firmware uefi` or `--firmware bios`; use `--os other` for direct kernel boot";
}
