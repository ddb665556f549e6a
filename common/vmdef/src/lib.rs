//! Reads the VM definitions of other products, for `quorate import` and for the import of oVirt storage domains.
//!
//! ```text
//! text -> tree -> reader -> SourceVm -> SourceVm::convert -> VmSpec and notices
//! ```
//!
//! Nothing in the input can be dropped silently. Every format is parsed into the same tree, which records the nodes
//! that a reader has consumed. Each remaining node either matches the reader's table of irrelevant settings, which
//! gives a reason for every entry, or becomes a notice. Start reading at `tree/mod.rs` and `model.rs`.
//!
//! The crate does no I/O. Its callers decide where the disks are stored. They read their own YAML with [`yaml`] too.
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

mod convert;
mod error;
mod host_devices;
mod kubevirt;
mod libvirt;
mod model;
mod ovf;
mod proxmox;
mod tree;
mod values;
mod vmware;
mod vmx;
pub mod yaml;

#[cfg(test)]
mod tests;

pub use convert::{ConvertedVm, NETWORK_PREFIX, Options, SiteDeviceMapping, SiteNetwork, map_host_devices};
pub use error::Error;
use error::Result;
pub use model::*;
pub use ovf::capacity::{DiskCapacity, disk_capacities};

/// Chooses among the alternatives that a file may contain.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// The name, ID or number of a VM. Required if the file has several.
    pub vm: Option<String>,
    /// The ID of an OVF deployment option. Default: the one that the file marks, else the first.
    pub configuration: Option<String>,
}

/// Reads a definition in any supported format. `file_stem` names a VM whose definition has no name.
pub fn read(text: &str, file_stem: &str, selection: &Selection) -> Result<SourceVm> {
    let start = text.trim_start();
    if start.is_empty() {
        return Err(Error::Empty);
    }
    let vm = if start.starts_with('<') {
        let root = tree::xml(start)?;
        match root.name() {
            "Envelope" => return ovf::read(root, selection),
            "domain" => libvirt::read(&root)?,
            other => return Err(Error::UnknownRoot(other.to_owned())),
        }
    } else if vmx::matches_format(text) {
        vmx::read(text, file_stem)?
    } else if kubevirt::matches_format(text) {
        selection.choose_configuration(&[], 0)?;
        return kubevirt::read(text, selection);
    } else {
        proxmox::read(text, file_stem)?
    };
    selection.choose_configuration(&[], 0)?;
    selection.choose_vm(&[[&vm.name, &vm.name]])?;
    Ok(vm)
}

impl Selection {
    /// Returns the index of the selected VM. Each VM has a name and an ID.
    fn choose_vm(&self, vms: &[[&str; 2]]) -> Result<usize> {
        let names = || (1..).zip(vms).map(|(number, [name, _])| format!("{number}: {name:?}")).collect::<Vec<_>>();
        let Some(requested) = self.vm.as_deref() else {
            return if vms.len() == 1 { Ok(0) } else { Err(Error::SeveralVms(names())) };
        };
        let matching =
            |field: usize| (0..vms.len()).filter(|index| vms[*index][field] == requested).collect::<Vec<_>>();
        match (&matching(0)[..], &matching(1)[..], requested.parse::<usize>()) {
            ([index], ..) | (_, [index], _) => Ok(*index),
            (.., Ok(number)) if (1..=vms.len()).contains(&number) => Ok(number - 1),
            _ => Err(Error::NoSuchVm { wanted: requested.to_owned(), found: names() }),
        }
    }

    /// Returns the selected deployment option, if the file has any.
    fn choose_configuration<'a>(&self, ids: &[&'a str], default: usize) -> Result<Option<&'a str>> {
        let Some(requested) = &self.configuration else { return Ok(ids.get(default).copied()) };
        let available = ids.iter().map(|id| (*id).to_owned()).collect();
        let chosen = ids.iter().find(|id| *id == requested);
        chosen
            .map(|id| Some(*id))
            .ok_or_else(|| Error::NoSuchConfiguration { wanted: requested.clone(), found: available })
    }
}
