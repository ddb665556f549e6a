//! `/v1/vms`: VM definitions, lifecycle actions and placement explanations. The console is in [`super::console`].

use axum::Json;

use super::route::routes;
use crate::operations::{updates, vms};

routes! {
    tag: "vms";

    /// The VMs that the caller has a role on.
    [FilteredRead]
    vms_list(reader, query: Query, paging: Paging) -> Untyped
        => paging.stream(vms::list(&reader, &query).await?).await?;

    /// Creates a VM. `Always` VMs start as soon as a host has capacity.
    [Create, VmCreate]
    vms_create(writer, body: Body)
        => vms::create(&writer, body).await?;

    /// One VM, by name or id.
    [Read] {
        response_note: "Also has `pending_changes`, the fields of `spec` that differ in the running guest, \
            `pending_reasons`, why `vcpus`, `memory_mib` or `usb_devices` was not hot-plugged, \
            `exceeds_hosts`, true if the pending size fits on no host of the cluster, \
            `import_hold`, why the VM's import keeps it from starting, \
            `hotplug_limit`, the `vcpus` and `memory_mib` to which the guest can grow, \
            `booked_devices`, the `address` of each host device by its id and whether it is `present`, \
            `stored_disks`, the `name` and `bytes` of each `disk:ID` in `spec`, and `mac_addresses`, the MAC address \
            of each NIC by its id. Each is omitted if empty.",
    }
    vms_show(reader, vm: Path, query: Query) -> Untyped
        => Json(vms::show(&reader, &vm, &query).await?);

    /// The actions that the VM allows now, and why the others are unavailable.
    [Read]
    vms_actions(reader, vm: Path)
        => vms::actions(&reader, &vm)?;

    /// Changes the given fields of a VM.
    ///
    /// A changed spec takes effect at the next start, but disks and NICs are hot-plugged and unplugged immediately.
    /// More vCPUs and memory are hot-plugged where possible; `devices` of the VM has the result.
    [Administer, VmEdit] {
        response_note: "May also have `pending_reasons`, as `GET /v1/vms/{vm}` does.",
    }
    vms_change(writer, vm: Path, body: Body) -> Untyped
        => Json(updates::update_vm(&writer, &vm, body.into()).await?);

    /// Deletes a VM that is not running.
    [Administer, VmDelete]
    vms_delete(writer, vm: Path)
        => vms::delete(&writer, &vm).await?;

    /// Places and starts a VM.
    [Operate, VmPower]
    vms_start(writer, vm: Path, body: Body)
        => vms::start(&writer, &vm, body.host.as_deref()).await?;

    /// Starts a stopped VM with a boot order, CD-ROM images, cloud-init settings or an unattend file for this run only.
    ///
    /// The definition does not change. The caller needs the same role as for setting these values in the definition.
    [Administer, VmEdit]
    vms_run_once(writer, vm: Path, body: Body)
        => vms::run_once(&writer, &vm, body).await?;

    /// Stops a VM, by ACPI shutdown or by immediate power-off.
    ///
    /// A shutdown that times out fails, and the VM is `Up` again with `failed_shutdown`.
    [Operate, VmPower]
    vms_stop(writer, vm: Path, query: Query, body: Body)
        => vms::stop(&writer, &vm, body.mode, query).await?;

    /// Resets a running VM on its current host.
    [Operate, VmPower]
    vms_reset(writer, vm: Path, _: EmptyBody)
        => vms::reset(&writer, &vm).await?;

    /// Live-migrates a running VM to another host.
    [Operate, VmMigrate]
    vms_migrate(writer, vm: Path, body: Body)
        => vms::migrate(&writer, &vm, body.host.as_deref()).await?;

    /// Cancels a migration that is not committed. The VM stays on its source host.
    [Operate, VmMigrate]
    vms_cancel_migration(writer, vm: Path, _: EmptyBody)
        => vms::cancel_migration(&writer, &vm).await?;

    /// Binds the writable disk paths of a stopped VM to the files of a host. The VM no longer sees what it has written
    /// to another host's files.
    [Administer]
    vms_rebind(writer, vm: Path, body: Body)
        => vms::rebind(&writer, &vm, &body.host).await?;

    /// Suspends a running VM to a file on its host, where `start` resumes it.
    [Operate, VmPower]
    vms_suspend(writer, vm: Path, _: EmptyBody)
        => vms::suspend(&writer, &vm).await?;

    /// Sets the balloon target of a running VM, which reclaims or returns guest memory as far as possible.
    [Administer, VmEdit]
    vms_memory(writer, vm: Path, body: Body)
        => vms::set_memory(&writer, &vm, body).await?;

    /// Pauses a running VM's vCPUs. Its memory and disks are unchanged.
    [Operate, VmPower]
    vms_pause(writer, vm: Path, _: EmptyBody)
        => vms::pause(&writer, &vm).await?;

    /// Resumes a paused VM. A VM that was paused by a disk error retries immediately.
    [Operate, VmPower]
    vms_resume(writer, vm: Path, _: EmptyBody)
        => vms::resume(&writer, &vm).await?;

    /// Explains a VM's placement, with the reasons that the scheduler stored.
    [Read]
    vms_why(reader, vm: Path, query: Query)
        => vms::explain_placement(&reader, &vm, &query).await?;

    /// The ids of the VMs that `GET /v1/vms` would return, for clients that already have their rows.
    [FilteredRead]
    search_vms_ids(reader, query: Query)
        => vms::ids(&reader, &query).await?;

    /// Changes a VM's description, comment, tags or delete protection.
    [Administer, VmEdit]
    vms_metadata_change_metadata(writer, vm: Path, body: Body)
        => vms::change_metadata(&writer, &vm, body).await?;

    /// Shuts a VM down by ACPI and starts it again, which applies its pending changes.
    [Operate, VmPower]
    vms_reboot(writer, vm: Path, query: Query, _: EmptyBody)
        => vms::reboot(&writer, &vm, query).await?;
}
