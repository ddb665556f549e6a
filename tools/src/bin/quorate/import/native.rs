//! Quorate's own section in an OVF: the whole definition, as the JSON of `POST /v1/vms`. Other products skip it.
//!
//! In it, the paths of disks and UEFI variables are the names of files in the package.

use hostd_api::vm::{VmCreate, VmView};
use statemachine::state::RunStrategy;

use super::{ImportOptions, Imported, start_steps};

pub const NAMESPACE: &str = "urn:quorate:ovf:1";

/// The definition of `vm` with only the disks in `files`, which has their device ids and file names.
pub fn definition(vm: &VmView, files: &[(&str, &str)], variables: Option<&str>) -> serde_json::Result<VmCreate> {
    let mut spec = (*vm.spec).clone();
    spec.disks.retain_mut(|disk| {
        files.iter().find(|(id, _)| *id == disk.id).map(|(_, file)| disk.path = (*file).to_owned()).is_some()
    });
    // A new VM cannot have the unused variables that a BIOS VM keeps.
    spec.uefi_variables = variables.filter(|_| spec.machine.has_variables()).map(str::to_owned);
    spec.cdroms.iter_mut().for_each(String::clear);
    // The default address depends on the VM's id, which an import does not keep.
    spec.nics.iter_mut().for_each(|nic| nic.mac = Some(nic.mac_of(vm.id)));
    // The request has the same fields as the view, so a new field needs no code here.
    let mut definition: VmCreate = serde_json::from_value(serde_json::json!({
        "name": vm.name, "run_strategy": vm.run_strategy, "spec": spec, "scheduling": vm.scheduling,
    }))?;
    definition.spec.kernel.take_if(|kernel| kernel.is_empty());
    Ok(definition)
}

/// `None` if the envelope has no such section.
pub fn read(envelope: &str, options: &ImportOptions) -> Result<Option<Imported>, String> {
    let Ok(document) = roxmltree::Document::parse(envelope.trim_start()) else { return Ok(None) };
    let Some(section) = document.descendants().find(|node| node.has_tag_name((NAMESPACE, "Definition"))) else {
        return Ok(None);
    };
    let saved: VmCreate = serde_json::from_str(section.text().unwrap_or_default())
        .map_err(|why| format!("its definition is damaged, or needs a newer version of quorate: {why}"))?;
    let name = options.name.clone().unwrap_or(saved.name);
    let start = start_steps(&name, saved.run_strategy == RunStrategy::Always);
    let mut spec = saved.spec;
    // A package may come from anywhere, so it must not give its guest a file of the hosts or a disk of the site.
    // The caller replaces the paths of disks and variables, and rejects a kernel or an initrd.
    spec.disks.iter_mut().flatten().for_each(|disk| disk.backing.clear());
    spec.cdroms.iter_mut().flatten().for_each(String::clear);
    for nic in spec.nics.iter_mut().flatten() {
        nic.bridge = options.bridges.get(&nic.bridge).unwrap_or(&nic.bridge).clone();
    }
    let definition =
        VmCreate { name, cluster: None, run_strategy: RunStrategy::Manual, spec, scheduling: saved.scheduling };
    Ok(Some(Imported { definition, copy: Vec::new(), not_taken: Vec::new(), start }))
}
