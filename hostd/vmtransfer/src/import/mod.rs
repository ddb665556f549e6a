//! Turns what `vmdef` reads from another product's definition into a request that creates the VM.
//!
//! Start at [`read`]. `from_source` names the VM, and `placement` decides where its disks go and which commands copy
//! them. `native` reads the packages of `vm export` instead. [`site`] adapts the result to the site that receives it.
//! Every result passes through `untrusted`, which drops the settings that reach beyond the VM.

pub(crate) mod native;
mod placement;
pub mod site;
pub mod text;
mod untrusted;

use std::collections::{BTreeMap, BTreeSet};

use hostd_api::spec::VmSpecBody;
use hostd_api::transfer::SettingClass;
use hostd_api::vm::VmCreate;
use statemachine::names;
use statemachine::state::{RunStrategy, VmSpec};
use vmdef::{ConvertedVm, DiskCapacity, Image, Selection, SourceVm};

use self::placement::DiskPlacement;
pub use self::placement::allowed_paths_note;

/// The fields that `--show -o json` adds to a definition.
pub const REPORT_FIELDS: [&str; 3] = ["not_imported", "copy_commands", "next_steps"];

#[derive(Debug, Clone, Default)]
pub struct ImportOptions {
    pub name: Option<String>,
    /// The directory for the disks. `None` keeps their paths.
    pub image_directory: Option<String>,
    /// The directory of the definition, to which its file names are relative.
    pub source_directory: String,
    /// The caller uploads the disks, so no commands copy them.
    pub upload: bool,
    /// Its `name` is ignored.
    pub conversion: vmdef::Options,
}

/// The result of an import.
#[derive(Debug, Clone)]
pub struct ImportedVm {
    pub definition: VmCreate,
    /// The source of each disk of the definition.
    pub images: Vec<Image>,
    pub uefi_variables: Option<Image>,
    /// The disks, by index, whose image is an overlay of other images.
    pub disks_with_backing: BTreeSet<usize>,
    /// The names by which the source's networks can be mapped.
    pub source_networks: BTreeSet<String>,
    /// The source started with its host.
    pub had_autostart: bool,
    /// The definition is Quorate's own, from a package of `vm export`.
    pub is_native: bool,
    /// Networks that need a `--bridge` option before a site accepts the definition.
    pub invalid_bridges: BTreeSet<String>,
    /// Shell commands that copy the disks.
    pub copy_commands: Vec<String>,
    /// The paths that the copies overwrite.
    pub copy_targets: Vec<String>,
    pub not_imported: Vec<String>,
    /// Instructions for the first start, which is always left to the operator.
    pub next_steps: String,
}

/// Converts the content of a definition file. `file_stem` names a VM whose definition has no name.
pub fn read(
    bytes: Vec<u8>,
    file_stem: &str,
    selection: &Selection,
    options: &ImportOptions,
) -> Result<ImportedVm, String> {
    read_with_kept_settings(bytes, file_stem, selection, options, &[])
}

/// Like [`read`], but trusts the file with the settings in `keep`.
pub fn read_with_kept_settings(
    bytes: Vec<u8>,
    file_stem: &str,
    selection: &Selection,
    options: &ImportOptions,
    keep: &[SettingClass],
) -> Result<ImportedVm, String> {
    let mut imported = convert(bytes, file_stem, selection, options)?;
    untrusted::drop_untrusted_settings(&mut imported, options, keep);
    // Only now is it known whether the VM keeps its PCI devices.
    let spec = &mut imported.definition.spec;
    let memory_mib = spec.memory_mib.unwrap_or(VmSpec::default().memory_mib);
    if spec.pci_devices.as_ref().is_some_and(|devices| !devices.is_empty())
        && let Some(mib) = spec.guaranteed_memory_mib.take_if(|mib| (1..memory_mib).contains(&*mib))
    {
        imported.not_imported.push(format!("ballooning down to {mib} MiB: a PCI device needs all of its memory"));
    }
    Ok(imported)
}

/// [`vmdef::disk_capacities`] for the content of a definition file.
pub fn disk_capacities(bytes: Vec<u8>, selection: &Selection) -> BTreeMap<String, DiskCapacity> {
    text::decode(&bytes).map(|text| vmdef::disk_capacities(&text, selection)).unwrap_or_default()
}

fn convert(
    bytes: Vec<u8>,
    file_stem: &str,
    selection: &Selection,
    options: &ImportOptions,
) -> Result<ImportedVm, String> {
    let text = text::decode(&bytes)?;
    let source = vmdef::read(&text, file_stem, selection).map_err(|error| error.to_string())?;
    // This parses the XML again, so it must come after the limits of `vmdef`.
    let saved = native::saved_definition(&text)?;
    // Without an upload, a VM with direct kernel boot is read like another product's, and its kernel is reported.
    let is_usable =
        |saved: &VmCreate| !options.conversion.force_bios && (options.upload || saved.spec.kernel.is_none());
    if let Some(saved) = saved.filter(is_usable) {
        return native::restore(saved, options);
    }
    from_source(source, options)
}

fn from_source(source: SourceVm, options: &ImportOptions) -> Result<ImportedVm, String> {
    let source_networks = source.nics.iter().map(vmdef::SourceNic::segment).collect();
    let mut not_imported = Vec::new();
    let name = match &options.name {
        Some(name) => name.clone(),
        None => valid_name(&source.name, &mut not_imported)?,
    };
    let conversion = vmdef::Options {
        name: name.clone(),
        keep_invalid_bridges: true,
        keep_disk_order: true,
        ..options.conversion.clone()
    };
    let ConvertedVm { mut spec, images, uefi_variables, autostart, omitted_nics, invalid_bridges, notices } =
        source.convert(&conversion).map_err(|error| error.to_string())?;
    not_imported.extend(notices);
    if let Some(id) = omitted_nics.first() {
        not_imported.push(format!(
            "add a NIC that is left out with its command above, or import with `--attach {id}=BRIDGE`; to repeat an \
             import, first run `quorate vm delete {}`",
            shell_quoted(&name)
        ));
    }
    // High availability would restart the guest while the old machine may still run.
    if std::mem::take(&mut spec.highly_available) {
        not_imported
            .push(format!("its high availability: after the first start, run `quorate vm set {name} --ha true`"));
    }
    // A site rejects a new VM that has neither a disk nor a drive, even if it boots from the network.
    if spec.disks.is_empty() && spec.cdroms.is_empty() && !spec.nics.is_empty() {
        spec.cdroms.push(String::new());
        not_imported.push("it has no disk, so it gets an empty CD-ROM drive".to_owned());
    }
    let mut placement = DiskPlacement::new(&name, options);
    spec.disks.iter_mut().zip(&images).for_each(|(disk, chain)| placement.place_disk(disk, chain));
    placement.place_uefi_variables(&mut spec, uefi_variables.as_ref());
    not_imported.extend(placement.notices);
    // `Always` would start the guest at once: beside the old machine, or on a disk that is still being copied.
    let (run_strategy, copy_commands, copy_targets) =
        (RunStrategy::Manual, placement.copy_commands, placement.copy_targets);
    let (spec, next_steps) =
        (request_body(&spec)?, start_steps(&name, autostart, !options.upload && !images.is_empty()));
    Ok(ImportedVm {
        definition: VmCreate { name, cluster: None, run_strategy, spec, scheduling: None, id: None },
        disks_with_backing: (0..images.len()).filter(|index| images[*index].len() > 1).collect(),
        source_networks,
        had_autostart: autostart,
        is_native: false,
        images: images.into_iter().filter_map(|chain| chain.into_iter().next()).collect(),
        uefi_variables,
        invalid_bridges,
        copy_commands,
        copy_targets,
        not_imported,
        next_steps,
    })
}

/// The request has the same fields as the spec, so a new field needs no code here. Defaults are omitted.
fn request_body(spec: &VmSpec) -> Result<VmSpecBody, String> {
    let (mut body, defaults) = (serde_json::json!(spec), serde_json::json!(VmSpec::default()));
    if let Some(fields) = body.as_object_mut() {
        fields.retain(|key, value| ["disks", "nics"].contains(&key.as_str()) || defaults.get(key) != Some(value));
    }
    serde_json::from_value(body).map_err(|error| format!("converting its definition failed: {error}"))
}

/// The commands for the first start, for disks that are paths on the hosts, and for autostart if the old machine had it.
fn start_steps(name: &str, had_autostart: bool, has_paths: bool) -> String {
    let name = shell_quoted(name);
    let mut steps = format!(
        "import does not start the VM. Shut the old machine down first, and when its disks are complete, run:\n  \
         quorate vm start {name}"
    );
    if has_paths {
        steps += &format!(
            "\nsnapshots need managed disks. To get them, run this when the disks are complete, before the start:\n  \
             quorate disk adopt {name}"
        );
    }
    match had_autostart {
        true => format!(
            "{steps}\n\
             the old machine started with its host. Turn that off there, and after the first start here, run:\n  \
             quorate vm set {name} --run-strategy always"
        ),
        false => steps,
    }
}

/// Returns `found`, or the closest valid VM name.
fn valid_name(source_name: &str, not_imported: &mut Vec<String>) -> Result<String, String> {
    if let Ok(name) = names::normalize_vm(source_name) {
        return Ok(name);
    }
    let sanitized = names::to_nfc(source_name).replace(|c: char| !c.is_alphanumeric() && !"._+-".contains(c), "-");
    let sanitized: String = sanitized.trim_matches('-').chars().take(names::MAX_VM_NAME_CHARS).collect();
    let name = names::normalize_vm(&sanitized)
        .map_err(|_| format!("{source_name:?} is not a valid VM name; choose another with --name"))?;
    not_imported.push(format!("the name {source_name:?}: renamed to {name}"));
    Ok(name)
}

/// Quotes `text` as a single shell argument.
pub fn shell_quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:=@%,".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}
