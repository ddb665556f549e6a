//! Reports the effect of `vm set` on the UEFI variables, the TPM state and transitional virtio devices.

use hostd_api::routes;
use hostd_api::vm::VmView;
use statemachine::storage::DISK_PREFIX;

use crate::commands::{Context, disk};
use crate::exit::Failure;
use crate::output;

pub(crate) async fn warn_of_side_effects(context: &Context, old_vm: &VmView) -> Result<(), Failure> {
    let VmView { name, spec: new_spec, .. } = context.client.call(routes::vms_show(&old_vm.id.to_string())).await?.item;
    if old_vm.spec.virtio_transitional && !new_spec.machine.is_bios() {
        output::warn(&format!(
            "VM {name} no longer has transitional virtio devices, which need BIOS; `quorate vm set {name} --firmware \
             bios --virtio-transitional true` restores them"
        ));
    }
    let Some(path) = &old_vm.spec.uefi_variables else { return Ok(()) };
    let mut variables_location = path.clone();
    if let Some(id) = path.strip_prefix(DISK_PREFIX)
        && let Ok(response) = disk::show(context, id).await
    {
        variables_location = format!("{DISK_PREFIX}{}", response.item.name);
    }
    if new_spec.uefi_variables.as_ref() != Some(path) {
        output::warn(&format!(
            "{variables_location} has the former UEFI variables and any TPM state of VM {name}, and is not deleted with the VM; \
             delete it, or use it again with `--uefi-variables {variables_location}`"
        ));
    } else if old_vm.spec.machine.has_uefi_variables() && !new_spec.machine.has_uefi_variables() {
        let options = [(old_vm.spec.tpm, " --tpm true"), (old_vm.spec.secure_boot, " --secure-boot true")];
        let options: String = options.into_iter().filter_map(|(was_set, option)| was_set.then_some(option)).collect();
        output::warn(&format!(
            "VM {name} keeps its UEFI variables and any TPM state in {variables_location}; `quorate vm set {name} --firmware \
             uefi{options}` uses them again"
        ));
    } else if old_vm.spec.tpm && !new_spec.tpm {
        output::warn(&format!(
            "the TPM state of VM {name} stays in {variables_location}; `--tpm true` uses \
             it again"
        ));
    }
    Ok(())
}
