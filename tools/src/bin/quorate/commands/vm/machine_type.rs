//! Chooses a VM's machine type from `--machine`, `--firmware` and the type of the VM or its template.

use hostd_api::routes;
use hostd_api::storage::{OriginalBody, VmClone};
use hostd_api::vm::VmCreate;
use statemachine::state::MachineType;

use super::args::machine::{Firmware, MachineArgs};
use crate::commands::Context;
use crate::commands::pool::OriginArgs;
use crate::exit::Failure;

/// The feature levels of the versions after the first, newest first.
const VERSION_LEVELS: [u32; 2] = [MachineType::VERSION_3_LEVEL, MachineType::VERSION_2_LEVEL];

pub(crate) fn with_firmware(firmware: Firmware, feature_level: u32) -> MachineType {
    MachineType::from(firmware).newest_at(feature_level)
}

pub(crate) fn check_options(args: &MachineArgs) -> Result<(), Failure> {
    match args.firmware.zip(args.machine_type) {
        Some((firmware, machine)) if with_firmware(firmware, machine.feature_level()) != machine => {
            Err(Failure::Usage(format!(
                "--machine {} has other firmware than --firmware specifies; remove one of them",
                machine.as_str()
            )))
        }
        _ => Ok(()),
    }
}

/// The machine type to request for a new VM. `body` has the type from `--machine` or a definition file, if any.
pub(crate) async fn for_new_vm(
    context: &Context,
    body: &VmCreate,
    firmware: Option<Firmware>,
    origin: &OriginArgs,
) -> Option<MachineType> {
    let is_default = body.spec.machine.is_none() && body.spec.kernel.is_none() && origin.template.is_none();
    let Some(firmware) = firmware.or(is_default.then_some(Firmware::Uefi)) else { return body.spec.machine };
    let level = match (body.spec.machine, &origin.template) {
        _ if firmware == Firmware::None => MachineType::FIRMWARE_LEVEL,
        (Some(machine), _) => machine.feature_level(),
        (None, None) => MachineType::VERSION_3_LEVEL,
        // A clone must keep its template's machine type, so a dry run shows which version that is.
        (None, Some(template)) => {
            let mut clone = VmClone {
                name: body.name.clone(),
                from: OriginalBody::Template(template.clone()),
                full: origin.full,
                storage: origin.storage.clone(),
                spec: body.spec.clone(),
                keep_tpm: origin.keep_tpm,
                id: None,
            };
            for level in VERSION_LEVELS {
                clone.spec.machine = Some(with_firmware(firmware, level));
                if context.client.validate_with_dry_run(routes::clones_clone(&clone)).await.is_ok() {
                    return clone.spec.machine;
                }
            }
            MachineType::FIRMWARE_LEVEL
        }
    };
    Some(with_firmware(firmware, level))
}
