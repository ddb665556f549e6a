//! Chooses the paths of an imported VM's disks on the hosts, and the commands that copy their data there.
//!
//! Every command names the source format. `qemu-img` would otherwise probe it, and a guest can write the header of any
//! format into its raw disk.

use std::collections::BTreeSet;

use hostd_api::display::printable;
use statemachine::state::{BackingImage, Disk, DiskFormat, VmSpec};
use vmdef::{Image, Location};

use super::{ImportOptions, shell_quoted};

/// The default image directory on the hosts.
const DEFAULT_IMAGE_DIRECTORY: &str = "/var/lib/quorate/images";

pub(super) struct DiskPlacement<'a> {
    vm_name: &'a str,
    options: &'a ImportOptions,
    pub(super) copy_commands: Vec<String>,
    /// The files that the commands, or the user, will overwrite.
    pub(super) copy_targets: Vec<String>,
    pub(super) notices: Vec<String>,
}

/// The image as a host can open it, if it can.
fn in_place_image(image: &Image) -> Option<BackingImage> {
    let (Location::Path(path), false) = (&image.location, image.encrypted) else { return None };
    let format = match image.format.as_deref()? {
        "raw" => DiskFormat::Raw,
        "qcow2" => DiskFormat::Qcow2,
        _ => return None,
    };
    Some(BackingImage { path: path.clone(), format })
}

/// A reminder of the directories and devices that hosts must allow. No API reports the `allowed_paths` of a host, and a
/// start checks them only when the files exist, which is after the copy.
pub fn allowed_paths_note(spec: &VmSpec) -> Option<String> {
    let path_to_allow = |path: &str| match path.rsplit_once('/') {
        Some((directory, _)) if !directory.is_empty() && !path.starts_with("/dev/") => printable(directory),
        _ => printable(path),
    };
    let paths_to_allow: BTreeSet<String> = spec.volumes().map(|volume| path_to_allow(volume.path)).collect();
    (!paths_to_allow.is_empty()).then(|| {
        format!(
            "before you copy any disk, make sure that allowed_paths in hostd.toml covers {} on the hosts; by default \
             it has only {DEFAULT_IMAGE_DIRECTORY}",
            Vec::from_iter(paths_to_allow).join(", ")
        )
    })
}

impl<'a> DiskPlacement<'a> {
    pub(super) fn new(vm_name: &'a str, options: &'a ImportOptions) -> DiskPlacement<'a> {
        DiskPlacement { vm_name, options, copy_commands: Vec::new(), copy_targets: Vec::new(), notices: Vec::new() }
    }

    /// A path in the image directory that starts with the VM's name.
    pub(super) fn target_path(&self, suffix: &str) -> String {
        format!(
            "{}/{}{suffix}",
            self.options.image_directory.as_deref().unwrap_or(DEFAULT_IMAGE_DIRECTORY).trim_end_matches('/'),
            self.vm_name
        )
    }

    /// `chain` is the disk's image, followed by its backing chain. A copy merges the chain.
    pub(super) fn place_disk(&mut self, disk: &mut Disk, chain: &[Image]) {
        let mut in_place_chain: Option<Vec<_>> = chain.iter().map(in_place_image).collect();
        let is_qcow2 =
            |images: &mut Vec<BackingImage>| images.first().is_some_and(|top| top.format == DiskFormat::Qcow2);
        if disk.shareable && !disk.read_only && in_place_chain.take_if(is_qcow2).is_some() {
            self.notices
                .push(format!("the qcow2 format of disk {}: a shareable disk must be raw, so it is copied", disk.id));
        }
        if let Some([top, backing @ ..]) = in_place_chain.as_deref().filter(|_| self.options.image_directory.is_none())
        {
            (disk.path, disk.format, disk.backing) = (top.path.clone(), top.format, backing.to_vec());
        } else if let Some(image) = chain.first() {
            (disk.path, disk.format) = self.plan_disk_copy(&disk.id, disk.shareable, image);
        }
    }

    pub(super) fn plan_disk_copy(&mut self, id: &str, shareable: bool, image: &Image) -> (String, DiskFormat) {
        // Two VMs cannot write one qcow2 image.
        let (format, name) = if shareable { (DiskFormat::Raw, "raw") } else { (DiskFormat::Qcow2, "qcow2") };
        let path = self.target_path(&format!("-{id}.{name}"));
        self.add_copy_command(&format!("disk {id}"), image, name, &path);
        (path, format)
    }

    /// Stores the variables next to a disk, so that every host that reaches one reaches both.
    pub(super) fn place_uefi_variables(&mut self, spec: &mut VmSpec, source: Option<&Image>) {
        let exclusive_disk = spec.disks.iter().find(|disk| !disk.read_only && !disk.shareable);
        let file_disk = exclusive_disk.filter(|disk| !disk.path.starts_with("/dev/"));
        // Next to a file, a site finds the place for new variables by itself.
        if !spec.machine.has_uefi_variables() || source.is_none() && file_disk.is_some() {
            return;
        }
        let path = file_disk.map_or_else(|| self.target_path(".efivars"), |disk| format!("{}.efivars", disk.path));
        if let Some(image) = source {
            self.add_copy_command("its UEFI variables", image, "raw", &path);
        }
        spec.uefi_variables = Some(path);
    }

    pub(super) fn add_copy_command(&mut self, subject: &str, image: &Image, target_format: &str, path: &str) {
        if self.options.upload {
            return;
        }
        self.copy_targets.push(path.to_owned());
        let (target, temporary) = (shell_quoted(path), shell_quoted(&format!("{path}.source")));
        // The shell word for the source, or the command that writes the source to the temporary file.
        let (source, fetch_command) = match &image.location {
            Location::Path(text) | Location::Uri(text) => (shell_quoted(text), None),
            Location::ProxmoxVolume(volume) => (format!("\"$(pvesm path {})\"", shell_quoted(volume)), None),
            Location::LibvirtVolume { pool, volume } => {
                (format!("\"$(virsh vol-path --pool {} {})\"", shell_quoted(pool), shell_quoted(volume)), None)
            }
            Location::File { name, gzip, chunked } => {
                let file = shell_quoted(&format!("{}/{name}", self.options.source_directory));
                let chunks = if *chunked { ".[0-9]*" } else { "" };
                match (gzip, chunked) {
                    (false, false) => (file, None),
                    (false, true) => (temporary.clone(), Some(format!("cat {file}{chunks} >{temporary}"))),
                    (true, _) => (temporary.clone(), Some(format!("cat {file}{chunks} | gzip -dc >{temporary}"))),
                }
            }
            Location::KubernetesClaim { namespace, name } => {
                let namespace =
                    namespace.as_deref().map(|it| format!(" --namespace={}", shell_quoted(it))).unwrap_or_default();
                let options = format!("--pvc={}{namespace} --format=raw --output={temporary}", shell_quoted(name));
                (temporary.clone(), Some(format!("virtctl vmexport download {} {options}", shell_quoted(name))))
            }
            Location::Empty { bytes } => {
                return self.copy_commands.push(format!("qemu-img create -f {target_format} {target} {bytes}"));
            }
            Location::Other(description) => {
                return self.notices.push(format!(
                    "the data of {subject}, from {description}: get its image, and convert that to {target_format} at {path}"
                ));
            }
        };
        let format = shell_quoted(image.format.as_deref().unwrap_or("FORMAT"));
        if image.format.is_none() {
            self.notices.push(format!("the format of {subject} is not specified: replace FORMAT in its command"));
        }
        let input = match (image.encrypted, format.as_str()) {
            (false, _) => format!("-f {format} -O {target_format} {source}"),
            (true, format) => {
                let key = if format == "qcow2" { "driver=qcow2,encrypt.key-secret" } else { "driver=luks,key-secret" };
                let secret = "--object secret,id=key,file=PASSPHRASE_FILE";
                // A single comma would start another option.
                let source = source.replace(',', ",,");
                format!("{secret} -O {target_format} --image-opts {key}=key,file.filename={source}")
            }
        };
        let cleanup = fetch_command.is_some().then(|| format!("rm {temporary}"));
        let steps: Vec<_> =
            fetch_command.into_iter().chain([format!("qemu-img convert -p {input} {target}")]).chain(cleanup).collect();
        self.copy_commands.push(steps.join(" && "));
    }
}
