//! `quorate import`: creates a VM from another product's definition.

use std::io::Read;
use std::path::Path;

use hostd_api::storage::DiskCreate;
use hostd_api::vm::VmCreate;
use textfile::decode;
use tools::client::ClientError;

use super::Context;
use super::ovf_package::{image, is_ova, verify_envelope};
use super::provision::{self, NewDisk};
use crate::args::{ImportArgs, unique_pairs};
use crate::exit::Failure;
use crate::import::{self, ImportOptions, Imported};
use crate::output;

/// Real definitions are a few kilobytes.
const MAX_DEFINITION_BYTES: usize = 4 << 20;
const COPY_DISKS: &str = "shut down the source VM and run these commands on the machine that has its disks; if that is not a host of this \
     site, copy the results to the same paths on the hosts:";

const ONLY_WITH_UPLOAD: &str =
    "its other settings, UEFI variables and TPM state; --upload without --bios restores them";

/// The members of an OVF package to upload.
struct Files {
    disks: Vec<String>,
    variables: Option<String>,
}

pub async fn run(context: &Context, args: ImportArgs) -> Result<(), Failure> {
    let path = args.file.display().to_string();
    let failed = |why: String| Failure::Local(format!("cannot import {path}: {why}"));
    let bytes = definition(&args.file).map_err(failed)?;
    let text = decode(&bytes).map_err(|error| failed(error.to_string()))?;
    let options = ImportOptions {
        name: args.name,
        images: args.images,
        bridges: unique_pairs("--bridge", args.bridge).map_err(Failure::Usage)?,
        by_bios: args.bios,
        local_time_minutes: jiff::Zoned::now().offset().seconds() / 60,
    };
    let (imported, files) = match import::native::read(text.as_str(), &options).map_err(failed)? {
        Some(own) if args.upload && !args.bios => {
            verify_envelope(context, &args.file).map_err(failed)?;
            let spec = &own.definition.spec;
            if let Some(file) = spec.kernel.iter().chain(&spec.initrd).next() {
                return Err(failed(format!(
                    "it boots {file:?}, and a package may not choose files of the hosts; import it with --bios, then \
                     set the kernel with `quorate vm set`"
                )));
            }
            let disks = spec.disks.iter().flatten().map(|disk| disk.path.clone()).collect();
            let files = Files { disks, variables: spec.uefi_variables.clone() };
            (own, files)
        }
        own => {
            let found = import::read(text.as_str(), &path).map_err(failed)?;
            let files = Files { disks: found.files.clone(), variables: None };
            let mut imported = found.into_vm(&options).map_err(failed)?;
            imported.not_taken.extend(own.map(|_| ONLY_WITH_UPLOAD.to_owned()));
            (imported, files)
        }
    };
    let Imported { definition, mut copy, not_taken, start } = imported;
    if args.upload && files.disks.is_empty() {
        return Err(failed(
            "only an OVF package contains its disks; import without --upload, then run `quorate disk adopt`".to_owned(),
        ));
    }
    copy.retain(|_| !args.upload);
    if is_ova(&args.file) && !copy.is_empty() {
        let directory = args.file.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
        copy.insert(
            0,
            format!("tar -xf {} -C {}", import::quoted(&path), import::quoted(&directory.display().to_string())),
        );
    }
    let defined = if args.show {
        output::print(&serde_norway::to_string(&definition).map_err(|error| failed(error.to_string()))?)
    } else {
        define(context, definition, args.upload.then_some((args.file.as_path(), &files, args.storage))).await
    };
    // A dry run ends with `Tried`.
    if matches!(defined, Ok(()) | Err(Failure::Client(ClientError::Tried(_)))) {
        for (title, lines) in [("not imported:", not_taken), (COPY_DISKS, copy)] {
            if !lines.is_empty() {
                output::warn(&format!("{title}\n  {}", lines.join("\n  ")));
            }
        }
        output::warn(&start);
    }
    defined
}

/// `upload`: the OVF or OVA file, the names of its disks, and their storage domain.
async fn define(
    context: &Context,
    definition: VmCreate,
    upload: Option<(&Path, &Files, Option<String>)>,
) -> Result<(), Failure> {
    let response = match upload {
        Some((envelope, files, storage)) => {
            let body = DiskCreate { storage, ..DiskCreate::default() };
            let open = |name: &String| {
                image(context, envelope, name).map(|file| NewDisk { body: body.clone(), file: Some(file) })
            };
            let disks = files.disks.iter().map(open).collect::<Result<_, _>>()?;
            provision::with_disks(context, definition.clone(), disks, files.variables.as_ref().map(open).transpose()?)
                .await?
        }
        None => context.client.vm_create(&definition).await?,
    };
    output::done(context.format, &response, &format!("VM {} created (seq {})", definition.name, response.seq))
}

/// The file, or the first .ovf of an .ova.
fn definition(path: &Path) -> Result<Vec<u8>, String> {
    let to_message = |error: std::io::Error| error.to_string();
    let whole = |file: &mut dyn Read| {
        let mut bytes = Vec::new();
        file.take(MAX_DEFINITION_BYTES as u64 + 1).read_to_end(&mut bytes).map_err(to_message)?;
        match bytes.len() > MAX_DEFINITION_BYTES {
            true => Err(format!(
                "it has more than {MAX_DEFINITION_BYTES} bytes, too many for a VM's definition; for a disk image, use `quorate vm create \
                 NAME --image FILE`"
            )),
            false => Ok(bytes),
        }
    };
    let mut file = std::fs::File::open(path).map_err(to_message)?;
    if !is_ova(path) {
        return whole(&mut file);
    }
    let mut archive = tar::Archive::new(file);
    for entry in archive.entries().map_err(to_message)? {
        let mut entry = entry.map_err(to_message)?;
        let is_ovf = entry
            .path()
            .is_ok_and(|path| path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("ovf")));
        if is_ovf {
            return whole(&mut entry);
        }
    }
    Err("the archive contains no .ovf file".to_owned())
}
