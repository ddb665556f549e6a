//! `quorate disk ...`.

mod adopt;
pub(crate) mod args;
pub(crate) mod download;
pub(crate) mod download_file;
mod settings;
mod tables;

use hostd_api::backup::DiskBackupSetting;
use hostd_api::read::{Item, ReadQuery};
use hostd_api::routes;
use hostd_api::spec::{DiskBody, VmSpecBody};
use hostd_api::storage::{
    ContentQuery, DiskCreate, DiskDetails, DiskMove, DiskPatch, DiskResize, DiskView, DomainView,
};
use hostd_api::vm::{PlugBody, VmPatch};
use hostd_api::write::WriteResponse;
use hostd_client::client::ClientError;
use statemachine::names;
use statemachine::state::{Disk, DiskBus};
use statemachine::storage::{Allocation, DiskContent, ImageFormat, JobKind, StoredDisk, format_size};

use self::args::{DiskCommand, NewSize};
use super::Context;
use crate::commands::job::{self, print_success, wait_and_report};
use crate::commands::storage;
use crate::commands::vm::hotplug;
use crate::common::owners;
use crate::exit::Failure;
use crate::image::upload::ImageFile;
use crate::output;

pub(crate) async fn run(context: &Context, command: DiskCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        DiskCommand::List => owners::list(context, &client.call(routes::disks_list()).await?).await,
        DiskCommand::Show { disk } => {
            let details = client.call(routes::disks_show(&disk).decode_as::<Item<DiskDetails>>()).await?;
            owners::show(context, &details, &details.item.disk).await
        }
        DiskCommand::Create { name, id, disk } => {
            let response = context
                .client
                .call(routes::disks_create(&DiskCreate { id, ..disk.into_request(name.clone()) }))
                .await?;
            wait_and_report(context, &response, &format!("disk {name} created")).await
        }
        DiskCommand::Copy { original, name, disk } => {
            let response =
                create(context, &DiskCreate { copy_of: Some(original), ..disk.into_request(name.clone()) }).await?;
            wait_and_report(context, &response, &format!("disk {name} created")).await
        }
        DiskCommand::Upload { file, name, format, checksum, thin, disk } => {
            let image = ImageFile::open(context, &file, format.map(Into::into), checksum.as_ref()).await?;
            let name = name.unwrap_or_else(|| image.default_disk_name());
            let mut new_disk = disk.into_request(name.clone());
            if thin {
                new_disk.allocation = Some(Allocation::Thin);
            } else if stays_raw(context, &image, &new_disk).await? {
                new_disk.allocation = Some(Allocation::Sparse);
            }
            let response = image.begin_upload(context, new_disk).await?;
            image.send(context, &response).await?;
            print_success(context, &response, &format!("disk {name} uploaded"))
        }
        DiskCommand::Download { disk, file, snapshot, since } => {
            let fetched_bytes =
                download::download_to_file(context, &disk, &ContentQuery { snapshot, since }, &file).await?;
            let sentence =
                format!("{} now contains disk {disk}; {} downloaded", file.display(), format_size(fetched_bytes));
            output::print_result(context.format, &serde_json::json!({ "fetched_bytes": fetched_bytes }), &sentence)
        }
        DiskCommand::Move { disk, domain } => {
            let response =
                client.call(routes::disks_move_relocate(&disk, &DiskMove { storage: domain.clone() })).await?;
            if unchanged_disk(context, &response, JobKind::Move, &disk).await.is_some_and(|it| it.storage == domain) {
                return output::print_result(context.format, &response, &format!("disk {disk} is already on {domain}"));
            }
            wait_and_report(context, &response, &format!("disk {disk} moved to {domain}")).await
        }
        DiskCommand::Resize { disk, size } => {
            let size = match size {
                NewSize::Absolute(bytes) => bytes,
                NewSize::Increment(bytes) => show(context, &disk).await?.item.bytes.saturating_add(bytes),
            };
            let response = client.call(routes::disks_resize(&disk, &DiskResize { bytes: size })).await?;
            if unchanged_disk(context, &response, JobKind::Resize, &disk).await.is_some_and(|it| it.bytes == size) {
                let message = format!("disk {disk} is already {}", format_size(size));
                return output::print_result(context.format, &response, &message);
            }
            wait_and_report(context, &response, &format!("disk {disk} resized to {}", format_size(size))).await
        }
        DiskCommand::Sparsify { disk } => {
            let response = client.call(routes::disks_sparsify(&disk)).await?;
            wait_and_report(context, &response, &format!("disk {disk} sparsified")).await
        }
        DiskCommand::Attach { disk, vm, read_only, bus } => {
            attach(context, show(context, &disk).await?.item, &vm, read_only, bus).await
        }
        DiskCommand::Detach { disk, vm } => detach(context, show(context, &disk).await?.item, &vm).await,
        DiskCommand::Adopt { vm, storage } => adopt::run(context, &vm, storage).await,
        DiskCommand::Set { disk, backup: Some(is_included), .. } => {
            set_backup(context, show(context, &disk).await?.item, is_included).await
        }
        DiskCommand::Set { rename: None, wipe: None, ref settings, backup: None, .. } if settings.0.is_empty() => {
            Err(Failure::Usage("no change specified; see `quorate disk set --help`".to_owned()))
        }
        DiskCommand::Set { disk, rename, wipe, settings, backup: None } => print_success(
            context,
            &client.call(routes::disks_change(&disk, &DiskPatch { name: rename, wipe, settings: settings.0 })).await?,
            &format!("disk {disk} updated"),
        ),
        DiskCommand::Paths { disk } => {
            let disk_paths = client.call_read_only(routes::disks_paths(&disk)).await?;
            output::print_result(context.format, &disk_paths, &disk_paths.paths.join("\n"))
        }
        DiskCommand::Delete { disk } => {
            print_success(context, &client.call(routes::disks_remove(&disk)).await?, &format!("disk {disk} deleted"))
        }
    }
}

/// A write that changes nothing returns the latest seq, which may be the ID of an unrelated job.
async fn unchanged_disk(context: &Context, response: &WriteResponse, kind: JobKind, disk: &str) -> Option<DiskView> {
    let query = ReadQuery { min_seq: Some(response.seq), ..ReadQuery::default() };
    let disk = context.client.call(routes::disks_show(disk).query(&query)).await.ok()?.item;
    let job = job::find(context, response.seq).await.ok()?;
    let has_job = disk.job.is_some() || job.is_some_and(|job| job.kind == kind && job.subject == disk.name);
    (!has_job).then_some(disk)
}

/// On a file domain, a raw image becomes a sparse volume without being copied. On LUNs or with encryption, that
/// would allocate all of it.
async fn stays_raw(context: &Context, image: &ImageFile, new_disk: &DiskCreate) -> Result<bool, Failure> {
    if image.format != ImageFormat::Raw || new_disk.allocation.is_some() || new_disk.bytes.is_some() {
        return Ok(false);
    }
    // These may be UEFI variables, which have to be raw on any domain.
    if image.size_bytes() == StoredDisk::VARIABLES_BYTES {
        return Ok(true);
    }
    if new_disk.encrypted {
        return Ok(false);
    }
    let domains = context.client.call(routes::storage_list()).await?.items;
    let is_named = |domain: &&DomainView| {
        new_disk.storage.as_ref().is_some_and(|name| *name == domain.name || *name == domain.id.to_string())
    };
    for domain in domains.iter().find(is_named).map_or(&domains[..], std::slice::from_ref) {
        // A tenant may not read this setting. The disk is then correct, but not thin.
        let encrypts = storage::fetch_encryption(context, &domain.name).await.is_ok_and(|it| it.item.by_default);
        if domain.place.is_block() || encrypts {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(crate) async fn show(context: &Context, disk: &str) -> Result<Item<DiskView>, Failure> {
    Ok(context.client.call(routes::disks_show(disk)).await?)
}

pub(crate) async fn find(context: &Context, disk: &str) -> Result<Option<DiskView>, Failure> {
    match show(context, disk).await {
        Err(Failure::Client(error)) if error.is_not_found() => Ok(None),
        response => response.map(|response| Some(response.item)),
    }
}

pub(crate) async fn create(context: &Context, body: &DiskCreate) -> Result<WriteResponse, Failure> {
    let mut created = context.client.call(routes::disks_create(body)).await;
    if let Err(ClientError::Problem(problem)) = &mut created
        && problem.status == 403
        && !problem.detail.contains(statemachine::reasons::WITNESS_ONLY_VOTES)
    {
        if body.upload.is_some() {
            problem.action =
                Some("ask a site admin to upload the image, or for the role admin on a project".to_owned());
        } else if body.storage.is_none() && body.copy_of.is_none() && !body.with_vm {
            problem.action = Some("if your role is on a storage domain, name that domain with --storage".to_owned());
        }
    }
    Ok(created?)
}

async fn attach(
    context: &Context,
    disk: DiskView,
    vm: &str,
    read_only: bool,
    bus: Option<DiskBus>,
) -> Result<(), Failure> {
    let (spec, path) = (context.client.call(routes::vms_show(vm)).await?.item.spec, disk.id.path());
    if disk.content == DiskContent::Iso {
        if bus.is_some() {
            let why = format!("cannot attach {}: an ISO image goes into a CD-ROM drive; omit --bus", disk.name);
            return Err(Failure::Usage(why));
        }
        let cdroms = [path].into_iter().chain(spec.cdroms.iter().skip(1).cloned()).collect();
        return set_media(context, vm, cdroms, &format!("first CD-ROM drive of VM {vm} now contains {}", disk.name))
            .await;
    }
    // The ID becomes the disk's serial number in the guest.
    let is_usable_as_id = names::check_device(&disk.name).is_ok()
        && disk.name.len() <= Disk::SHORT_SERIAL_BYTES
        && !spec.has_device(&disk.name);
    let id =
        if is_usable_as_id { disk.name.clone() } else { disk.id.to_string()[..Disk::SHORT_SERIAL_BYTES].to_owned() };
    let disks = vec![DiskBody { id, path, read_only, bus: bus.unwrap_or_default(), ..DiskBody::default() }];
    let had_project = owners::project_of(context, &disk).await.is_some();
    hotplug::plug(context, vm, PlugBody { disks, nics: Vec::new() }).await?;
    if !had_project && let Some(project) = owners::project_of(context, &disk).await {
        let notice = format!("disk {} now belongs to project {project}, even after it is detached", disk.name);
        output::advise(context.format, &notice);
    }
    Ok(())
}

async fn detach(context: &Context, disk: DiskView, vm: &str) -> Result<(), Failure> {
    let (spec, path) = (context.client.call(routes::vms_show(vm)).await?.item.spec, disk.id.path());
    match spec.disks.iter().find(|device| device.path == path) {
        Some(device) => hotplug::unplug(context, vm, vec![device.id.clone()]).await,
        None if spec.cdroms.contains(&path) => {
            let cdroms =
                spec.cdroms.iter().map(|image| if *image == path { String::new() } else { image.clone() }).collect();
            set_media(context, vm, cdroms, &format!("{} ejected from VM {vm}", disk.name)).await
        }
        None => Err(Failure::Local(format!("{} is not attached to VM {vm}; see `quorate vm show {vm}`", disk.name))),
    }
}

async fn set_backup(context: &Context, disk: DiskView, is_included: bool) -> Result<(), Failure> {
    if disk.vms.is_empty() || disk.content != DiskContent::Data {
        let why = format!("cannot set --backup for {}: it is not attached to a VM as a hard disk", disk.name);
        return Err(Failure::Usage(why));
    }
    let (device, body) = (disk.id.path(), DiskBackupSetting { included: is_included });
    for vm in &disk.vms {
        let response = context.client.call(routes::vms_disks_backup_include_disk(vm, &device, &body)).await?;
        let result = if is_included { "is backed up" } else { "is excluded from backups" };
        print_success(context, &response, &format!("disk {} of VM {vm} {result}", disk.name))?;
    }
    Ok(())
}

async fn set_media(context: &Context, vm: &str, cdroms: Vec<String>, message: &str) -> Result<(), Failure> {
    let patch =
        VmPatch { spec: Some(VmSpecBody { cdroms: Some(cdroms), ..VmSpecBody::default() }), ..VmPatch::default() };
    print_success(context, &context.client.call(routes::vms_change(vm, &patch)).await?, message)
}
