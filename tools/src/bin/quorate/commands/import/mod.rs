//! `quorate import`: creates a VM from another product's definition.

pub(crate) mod args;
mod ova;
mod ovf_package;
pub(crate) mod ovirt;

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use hostd_api::display::printable;
use hostd_api::host_device::DeviceMappingView;
use hostd_api::routes;
use hostd_api::storage::DiskCreate;
use hostd_api::write::WriteResponse;
use hostd_client::client::ClientError;
use serde::Serialize;
use vmdef::{Image, Location, Selection};
use vmtransfer::import::{self, ImportOptions, ImportedVm, shell_quoted, site};

use self::args::ImportArgs;
use super::Context;
use crate::args::{Format, unique_pairs};
use crate::commands::vm::device_notes;
use crate::commands::vm::provision::{self, NewDisk};
use crate::commands::{cluster, network};
use crate::exit::Failure;
use crate::image::upload::DeclaredDisk;
use crate::output;

const SECTOR_BYTES: u64 = 512;

const NOT_IMPORTED_TITLE: &str = "not imported or changed:";
const COPY_DISKS_TITLE: &str = "shut down the source VM and run these commands on the machine that has its disks; if that is not a host of this \
     site, copy the results to the same paths on the hosts:";

/// A result in JSON or YAML. The names of the other fields are in [`import::REPORT_FIELDS`].
#[derive(Serialize)]
struct Report<'a, T> {
    #[serde(flatten)]
    result: &'a T,
    not_imported: &'a [String],
    copy_commands: &'a [String],
    next_steps: &'a str,
}

impl<'a, T> Report<'a, T> {
    fn new(result: &'a T, imported: &'a ImportedVm) -> Report<'a, T> {
        let ImportedVm { not_imported, copy_commands, next_steps, .. } = imported;
        Report { result, not_imported, copy_commands, next_steps }
    }
}

fn import_failure(file: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::Local(printable(&format!("cannot import {}: {why}", file.display())))
}

/// Empty for a user who may not list them.
async fn list_device_mappings(context: &Context) -> Result<Vec<DeviceMappingView>, ClientError> {
    match context.client.call(routes::device_mappings_list()).await {
        Err(ClientError::Problem(problem)) if problem.status == 403 => Ok(Vec::new()),
        response => Ok(response?.items),
    }
}

pub(crate) async fn run(context: &Context, args: ImportArgs) -> Result<(), Failure> {
    let directory = args.file.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    let network_mappings =
        args.network.iter().map(|(old, new)| (old.clone(), format!("{}{new}", vmdef::NETWORK_PREFIX)));
    let mappings = args.bridge.iter().cloned().chain(network_mappings).collect();
    // `--show` needs no site, and an error in the file is reported first.
    let networks = network::list_for_new_vm(context).await;
    let device_mappings = if networks.is_ok() { list_device_mappings(context).await } else { Ok(Vec::new()) };
    let options = ImportOptions {
        name: args.name.clone(),
        image_directory: args.images.clone(),
        source_directory: directory.display().to_string(),
        upload: args.upload,
        conversion: vmdef::Options {
            bridges: unique_pairs(if args.network.is_empty() { "--bridge" } else { "--network" }, mappings)
                .map_err(Failure::Usage)?,
            networks: site::physical_networks(networks.as_deref().unwrap_or_default()),
            nics: unique_pairs("--attach", args.attach.clone()).map_err(Failure::Usage)?,
            device_mappings: site::device_mappings(device_mappings.as_deref().unwrap_or_default()),
            devices: unique_pairs("--device", args.device.clone()).map_err(Failure::Usage)?,
            force_bios: args.bios,
            force_virtio: args.virtio,
            new_macs: args.unique,
            local_time_minutes: jiff::ZonedDateTime::now().offset().seconds() / 60,
            ..vmdef::Options::default()
        },
    };
    let mut imported = read(context, &args, &options).map_err(|why| import_failure(&args.file, why))?;
    let relative_images = args.images.as_ref().filter(|images| !images.starts_with('/'));
    if let Some(images) = relative_images.filter(|_| !args.show && !imported.images.is_empty()) {
        return Err(import_failure(
            &args.file,
            format!("--images must be an absolute path on the hosts, not {images:?}"),
        ));
    }
    check_outside_files(&args, &mut imported)?;
    if args.unique {
        site::make_unique(&mut imported);
    }
    if !args.upload
        && let Some(note) = import::allowed_paths_note(&imported.definition.spec.clone().into_spec())
    {
        imported.next_steps = format!("{note}\n{}", imported.next_steps);
    }
    if !args.upload && can_upload(&args.file, &imported) {
        imported.next_steps += &format!(
            "\nan import with --upload needs no copy commands, and creates managed disks. To repeat an import, first \
             run:\n  quorate vm delete {}",
            shell_quoted(&imported.definition.name)
        );
    }
    if ovf_package::is_ova(&args.file) && !imported.copy_commands.is_empty() {
        let (archive, directory) =
            (shell_quoted(&args.file.display().to_string()), shell_quoted(&options.source_directory));
        imported.copy_commands.insert(0, format!("tar -xf {archive} -C {directory}"));
    }
    // A terminal would show another command than the one that the shell runs.
    if let Some(command) = imported.copy_commands.iter().find(|command| command.contains(char::is_control)) {
        return Err(import_failure(
            &args.file,
            format!("a name in {command:?} has a control character; rename that file"),
        ));
    }
    let mapping = |network: &String| format!("--bridge {}", shell_quoted(&format!("{network}=BRIDGE")));
    let mappings: Vec<_> = imported.invalid_bridges.iter().map(mapping).collect();
    if !mappings.is_empty() {
        let why = format!("a network name is not a valid bridge name; add {}", mappings.join(" "));
        match args.show {
            true => imported.not_imported.push(why),
            false => return Err(import_failure(&args.file, why)),
        }
    }
    if !args.show {
        networks?;
        device_mappings?;
    }
    imported.not_imported.iter_mut().for_each(|notice| *notice = printable(notice));
    let result = match args.show {
        true => show(context, &imported),
        false => create(context, &args, &mut imported).await,
    };
    // A dry run ends with `DryRunResult`.
    if matches!(result, Ok(()) | Err(Failure::Client(ClientError::DryRunResult(_)))) {
        if !args.upload {
            warn_list(NOT_IMPORTED_TITLE, &imported.not_imported);
        }
        warn_list(COPY_DISKS_TITLE, &imported.copy_commands);
        output::warn(&imported.next_steps);
    }
    // The user may not be allowed to list the VM that has the address.
    if let Err(Failure::Client(ClientError::Problem(problem))) = &result
        && (problem.code() == "mac-in-use"
            // A host of 0.4 uses the second name.
            || matches!(problem.param("field"), Some("MAC address" | "nic mac"))
            || problem.param("why.code") == Some("nic-listed-twice"))
    {
        output::warn(site::UNIQUE_ADVICE);
    }
    result
}

fn warn_list(title: &str, lines: &[String]) {
    if !lines.is_empty() {
        output::warn(&format!("{title}\n  {}", lines.join("\n  ")));
    }
}

fn can_upload(file: &Path, imported: &ImportedVm) -> bool {
    let is_package = ovf_package::is_ova(file) || file.extension().is_some_and(|it| it.eq_ignore_ascii_case("ovf"));
    let is_member = |image: &Image| matches!(image.location, Location::File { .. } | Location::Empty { .. });
    is_package && !imported.images.is_empty() && imported.images.iter().all(is_member)
}

/// A definition may come from anywhere, and must not give its guest a file of this machine unnoticed. An archive has all
/// its files, but a loose definition may share a disk with its neighbors. An upload rejects both when it opens the file.
fn check_outside_files(args: &ImportArgs, imported: &mut ImportedVm) -> Result<(), Failure> {
    for image in imported.images.iter().chain(&imported.uefi_variables) {
        let Location::File { name, .. } = &image.location else { continue };
        if args.upload || name.split('/').all(|part| part != "..") {
            continue;
        }
        if ovf_package::is_ova(&args.file) {
            return Err(import_failure(
                &args.file,
                format!("its file {name:?} is outside the archive; export the VM again"),
            ));
        }
        imported.not_imported.push(format!(
            "its file {name:?} is outside its directory: make sure that it belongs to this VM before you copy it"
        ));
    }
    Ok(())
}

fn read(context: &Context, args: &ImportArgs, options: &ImportOptions) -> Result<ImportedVm, String> {
    let stem = args.file.file_stem().unwrap_or_default().to_string_lossy();
    let selection = Selection { vm: args.vm.clone(), configuration: args.configuration.clone() };
    let imported = import::read_with_kept_settings(
        ovf_package::read_definition(&args.file)?,
        &stem,
        &selection,
        options,
        &args.keep,
    );
    if args.upload && imported.as_ref().is_ok_and(|imported| imported.is_native) {
        ovf_package::verify_envelope(context, &args.file)?;
    }
    imported
}

fn show(context: &Context, imported: &ImportedVm) -> Result<(), Failure> {
    if context.format == Format::Json {
        return output::print_result(context.format, &Report::new(&imported.definition, imported), "");
    }
    output::print_result(Format::Yaml, &imported.definition, "")
}

async fn create(context: &Context, args: &ImportArgs, imported: &mut ImportedVm) -> Result<(), Failure> {
    if let Some(cluster_name) = &args.cluster {
        imported.definition.cluster = Some(cluster::resolve(context, cluster_name).await?);
    }
    // If the user may not read these, hostd still rejects what the site cannot accept.
    let vms = context.client.call(routes::vms_list()).await.ok();
    let vms = vms.as_ref().map_or(&[][..], |vms| &vms.items[..]);
    site::check_macs(imported, vms).map_err(|why| import_failure(&args.file, why))?;
    // An upload replaces the paths with new managed disks.
    if !args.upload {
        site::check_paths(imported, vms).map_err(|why| import_failure(&args.file, why))?;
        if context.is_local {
            check_hard_links(&imported.copy_targets).map_err(|why| import_failure(&args.file, why))?;
        }
    }
    site::remove_used_uuid(imported, vms);
    let created = match args.upload {
        true => upload(context, args, imported).await,
        false => context.client.call(routes::vms_create(&imported.definition)).await.map_err(Failure::from),
    };
    let response = device_notes::add_device_notes(context, &imported.definition.spec, created).await?;
    let message = format!("VM {} created (seq {})", imported.definition.name, response.seq);
    output::print_result(context.format, &Report::new(&response, imported), &message)
}

async fn upload(context: &Context, args: &ImportArgs, imported: &ImportedVm) -> Result<WriteResponse, Failure> {
    let no_package = || {
        import_failure(
            &args.file,
            "only an OVF package contains its disks; import without --upload, then run `quorate disk adopt`",
        )
    };
    let body = DiskCreate { storage: args.storage.clone(), ..DiskCreate::default() };
    // A pipe can be read only once.
    let envelope = args.file.is_file().then(|| ovf_package::read_definition(&args.file));
    let envelope = envelope.transpose().map_err(|why| import_failure(&args.file, why))?.unwrap_or_default();
    let capacities = import::disk_capacities(envelope, &Selection { vm: args.vm.clone(), configuration: None });
    let open = |image: &Image| match &image.location {
        Location::File { name, gzip, chunked } => {
            let (format, capacity) = (image.format.as_deref(), capacities.get(name).copied());
            let declared = DeclaredDisk { name, format, is_gzip: *gzip, capacity };
            let file = ovf_package::open_image(context, &args.file, &declared, *chunked)?;
            Ok(NewDisk { body: body.clone(), file: Some(file) })
        }
        Location::Empty { bytes } => Ok(NewDisk {
            body: DiskCreate { bytes: Some(bytes.next_multiple_of(SECTOR_BYTES)), ..body.clone() },
            file: None,
        }),
        _ => Err(no_package()),
    };
    if imported.images.is_empty() {
        return Err(no_package());
    }
    // Some notices ask for a change in the source VM, which is too late after a long upload.
    warn_list(NOT_IMPORTED_TITLE, &imported.not_imported);
    let disks = imported.images.iter().map(open).collect::<Result<_, _>>()?;
    let variables = imported.uefi_variables.as_ref().map(open).transpose()?;
    provision::create_with_disks(context, imported.definition.clone(), disks, variables).await
}

/// `disk adopt` leaves its source files as hard links to the managed disks, which a copy would overwrite in place.
fn check_hard_links(targets: &[String]) -> Result<(), String> {
    match targets.iter().find(|path| std::fs::metadata(path).is_ok_and(|file| file.is_file() && file.nlink() > 1)) {
        Some(path) => Err(format!(
            "the copy would overwrite {path}, which is a hard link, probably to an adopted disk; delete that file, or \
             choose other files with --images or --name"
        )),
        None => Ok(()),
    }
}
