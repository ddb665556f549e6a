//! Creates a VM together with its disks. The disks are created first, then the VM, and the uploads come last, so that
//! an invalid definition fails before a long upload and leaves nothing behind.

mod resume;

use std::path::Path;

use hostd_api::routes;
use hostd_api::spec::{DiskBody, VmSpecBody};
use hostd_api::storage::{DiskCreate, DiskView, OriginalBody, VmClone};
use hostd_api::vm::{VmCreate, VmPatch};
use hostd_api::write::WriteResponse;
use hostd_client::client::ClientError;
use statemachine::state::{Nic, RunStrategy, VmScheduling};
use statemachine::storage::{Allocation, DISK_PREFIX, DiskContent, ImageFormat};
use statemachine::{Seq, decide, names};

use super::tpm;
use crate::commands::pool::OriginArgs;
use crate::commands::{Context, data_center, disk, job, network, template};
use crate::exit::Failure;
use crate::image::fetch;
use crate::image::upload::ImageFile;

const NAME_SUFFIX_NUMBERS: std::ops::Range<u32> = 2..100;
const NAME_SUFFIX_MAX_CHARS: usize = "-99".len();

/// A disk to create for the VM.
pub(crate) struct NewDisk {
    pub body: DiskCreate,
    pub file: Option<ImageFile>,
}

/// With `is_cloud_image`, a VM that boots from an uploaded or copied disk image gets the default cloud-init settings.
pub(crate) async fn create(
    context: &Context,
    mut body: VmCreate,
    origin: OriginArgs,
    is_cloud_image: bool,
) -> Result<WriteResponse, Failure> {
    let OriginArgs { image, format, checksum, size, bus, driver_iso, template, full, keep_tpm, storage, encrypted } =
        origin;
    if let Some(template) = template {
        // Choosing a cluster needs the role admin on it, but naming the only one is no choice. The cluster list is
        // complete only with a role on the site, which reading the status also needs.
        let has_site_role = body.cluster.is_some() && context.client.call(routes::status()).await.is_ok();
        let clusters =
            if has_site_role { context.client.call(routes::clusters_list()).await?.items } else { Vec::new() };
        let cluster = body.cluster.filter(|id| !matches!(&clusters[..], [only] if only.id == *id));
        let cluster = cluster.map(|id| id.to_string());
        check_scheduling(context, &body).await?;
        let clone = VmClone {
            name: body.name,
            from: OriginalBody::Template(template),
            full,
            storage,
            spec: body.spec,
            keep_tpm,
            id: body.id,
        };
        let response = context.client.call(template::clone_request(cluster.as_deref(), &clone)).await?;
        if !keep_tpm {
            tpm::warn_of_keys(context, &clone.name, response.seq).await;
        }
        job::wait(context, response.seq).await?;
        // A custom role may allow creating a VM, but not changing it.
        if body.run_strategy == RunStrategy::Manual && body.scheduling.is_none() {
            return Ok(response);
        }
        let scheduling_patch =
            VmPatch { run_strategy: Some(body.run_strategy), scheduling: body.scheduling, ..VmPatch::default() };
        let changed = context.client.call(routes::vms_change(&clone.name, &scheduling_patch)).await;
        if changed.is_err() {
            crate::output::warn(&format!(
                "VM {0} was created, but its run strategy and scheduling options were not set; run `quorate vm set \
                 {0}` or `quorate vm delete {0}`",
                clone.name
            ));
        }
        return Ok(changed.map(|_| response)?);
    }
    let storage =
        match body.cluster.filter(|_| storage.is_none() && (image.is_some() || driver_iso.is_some() || size.is_some()))
        {
            Some(cluster) => data_center::default_storage(context, cluster).await?,
            None => storage,
        };
    let has_driver_iso = driver_iso.is_some();
    if let Some(path) = driver_iso {
        let id = ensure_driver_iso(context, &path, storage.clone()).await?;
        let cdroms = body.spec.cdroms.get_or_insert_default();
        if cdroms.is_empty() && image.is_none() {
            // An installer that is inserted later needs a drive in the boot order.
            cdroms.push(String::new());
        }
        cdroms.push(format!("{DISK_PREFIX}{id}"));
    }
    let mut root_disk = NewDisk {
        body: DiskCreate { bytes: size, storage: storage.clone(), encrypted, ..DiskCreate::default() },
        file: None,
    };
    if let Some(path) = image {
        let is_file = path.exists() || fetch::is_url(&path) || checksum.is_some() || format.is_some();
        let stored = if is_file { None } else { find_stored(context, &path).await? };
        let mut insert_cdrom =
            |id: String| body.spec.cdroms.get_or_insert_default().insert(0, format!("{DISK_PREFIX}{id}"));
        match stored {
            Some(iso) if iso.content == DiskContent::Iso => insert_cdrom(iso.id.to_string()),
            Some(original) => root_disk.body.copy_of = Some(original.id.to_string()),
            None => match ImageFile::open(context, &path, format.map(Into::into), checksum.as_ref()).await? {
                iso if iso.format == ImageFormat::Iso => {
                    insert_cdrom(ensure_iso(context, &iso, storage, "--image").await?)
                }
                file => root_disk.file = Some(file),
            },
        }
    }
    let has_image = root_disk.file.is_some() || root_disk.body.copy_of.is_some();
    let has_root = has_image || size.is_some();
    if has_root {
        let device = DiskBody { id: "root".to_owned(), bus: bus.unwrap_or_default(), ..DiskBody::default() };
        body.spec.disks.get_or_insert_default().insert(0, device);
    }
    if has_driver_iso && body.spec.boot_order.is_none() {
        body.spec.boot_order = Some(boot_order_without_last_drive(&body.spec));
    }
    if !has_root {
        if encrypted {
            return Err(Failure::Usage(format!(
                "cannot create VM {}: --encrypted applies to a new disk, and none is created; add --size",
                body.name
            )));
        }
        if bus.is_some() {
            return Err(Failure::Usage(format!(
                "cannot create VM {}: --bus applies to a new disk, and none is created; add --size, or set bus= in \
                 --disk",
                body.name
            )));
        }
        return Ok(context.client.call(routes::vms_create(&body)).await?);
    }
    let note = if is_cloud_image && has_image { network::add_default_cloud_init(&mut body)? } else { None };
    let response = create_with_disks(context, body, vec![root_disk], None).await?;
    note.iter().for_each(|note| crate::output::advise(context.format, note));
    Ok(response)
}

/// The firmware's default order otherwise. A NIC with another profile may be a VF, which a boot order must not list.
fn boot_order_without_last_drive(spec: &VmSpecBody) -> Vec<String> {
    let disks = spec.disks.iter().flatten().map(|disk| disk.id.clone());
    let drives = (1..spec.cdroms.as_ref().map_or(0, Vec::len)).map(|number| format!("CD{number}"));
    let nics = spec.nics.iter().flatten().filter(|nic| nic.profile_name() == Nic::DEFAULT_PROFILE);
    disks.chain(drives).chain(nics.map(|nic| nic.id.clone())).collect()
}

/// A clone gets its scheduling options in a second request, whose rejection would leave the VM behind.
async fn check_scheduling(context: &Context, body: &VmCreate) -> Result<(), Failure> {
    let Some(requested) = body.scheduling.clone() else { return Ok(()) };
    let failure =
        |why: String| Failure::Local(format!("cannot create VM {} with these scheduling options: {why}", body.name));
    let scheduling = VmScheduling {
        priority: requested.priority.unwrap_or(VmScheduling::MEDIUM_PRIORITY),
        labels: requested.labels.unwrap_or_default(),
        eviction: requested.eviction.unwrap_or_default(),
        probes: requested.probes.unwrap_or_default(),
    };
    decide::check_scheduling(&scheduling).map_err(|rejection| failure(rejection.to_string()))?;
    // These options need the same role as defining a VM in the cluster. hostd checks the role before the definition, so
    // any other rejection of this empty one is irrelevant.
    let probe_request = VmCreate { spec: VmSpecBody::default(), id: None, ..body.clone() };
    match context.client.validate_with_dry_run(routes::vms_create(&probe_request)).await {
        Err(ClientError::Problem(problem)) if problem.status == 403 => Err(failure(problem.detail)),
        Ok(()) | Err(ClientError::Problem(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// `disk:NAME` must exist. A plain name may be a mistyped file instead.
async fn find_stored(context: &Context, path: &Path) -> Result<Option<DiskView>, Failure> {
    let text = path.to_string_lossy();
    match text.strip_prefix(DISK_PREFIX) {
        Some(name) => Ok(Some(disk::show(context, name).await?.item)),
        None => disk::find(context, &text).await,
    }
}

async fn ensure_driver_iso(context: &Context, path: &Path, storage: Option<String>) -> Result<String, Failure> {
    let name = path.to_string_lossy();
    let not_iso = || Failure::Usage(format!("--driver-iso needs an ISO image, and {name} is a disk image"));
    let is_file = path.exists() || fetch::is_url(path);
    if !is_file && let Some(stored) = find_stored(context, path).await? {
        return if stored.content == DiskContent::Iso { Ok(stored.id.to_string()) } else { Err(not_iso()) };
    }
    match ImageFile::open(context, path, None, None).await? {
        iso if iso.format == ImageFormat::Iso => ensure_iso(context, &iso, storage, "--driver-iso").await,
        _ => Err(not_iso()),
    }
}

/// Uploads an ISO image unless the site has it, and returns its ID. The image belongs to no VM, so later VMs can reuse
/// it.
async fn ensure_iso(
    context: &Context,
    iso: &ImageFile,
    storage: Option<String>,
    option: &str,
) -> Result<String, Failure> {
    if let Some(existing_iso) =
        disk::find(context, &iso.default_disk_name()).await?.filter(|disk| disk.upload.is_none())
    {
        iso.check_matches_existing(context, &existing_iso, option).await?;
        crate::output::advise(context.format, &format!("using the existing ISO image {}", existing_iso.name));
        return Ok(existing_iso.id.to_string());
    }
    let announced = iso
        .begin_upload(context, DiskCreate { name: iso.default_disk_name(), storage, ..DiskCreate::default() })
        .await?;
    iso.send(context, &announced).await.map(|()| announced.id.unwrap_or_default())
}

/// `disks` are for the first disks of the definition. `variables` are saved UEFI variables, with the TPM's state.
pub(crate) async fn create_with_disks(
    context: &Context,
    mut body: VmCreate,
    disks: Vec<NewDisk>,
    variables: Option<NewDisk>,
) -> Result<WriteResponse, Failure> {
    let name = names::normalize_vm(&body.name).map_err(|why| Failure::Local(format!("invalid VM name: {why}")))?;
    let disk_name = |device: &str| {
        format!("{}-{device}", name.chars().take(names::MAX_VM_NAME_CHARS - 1 - device.len()).collect::<String>())
    };
    if let Ok(existing) = context.client.call(routes::vms_show(&name)).await {
        let named_disks = body.spec.disks.iter().flatten().map(|device| disk_name(&device.id)).zip(&disks);
        let named_disks =
            named_disks.chain(variables.iter().map(|new_disk| (disk_name("efivars"), new_disk))).collect();
        return resume::run(context, &existing.item, named_disks).await;
    }
    let (mut created_disks, mut vm) = (Vec::new(), None);
    let result = async {
        for (device, new_disk) in body.spec.disks.iter_mut().flatten().zip(&disks) {
            let create = DiskCreate { name: disk_name(&device.id), with_vm: true, ..new_disk.body.clone() };
            let response = create_disk(context, create, new_disk.file.as_ref()).await?;
            device.path = format!("{DISK_PREFIX}{}", response.id.as_deref().unwrap_or_default());
            created_disks.push(response);
        }
        // A definition accepts only variables that are complete.
        if let Some(NewDisk { body: new_disk, file: Some(file) }) = variables {
            let allocation = Some(Allocation::Preallocated);
            let create = DiskCreate { name: disk_name("efivars"), with_vm: true, allocation, ..new_disk };
            let id = match find_previous_upload(context, &create.name, &file).await? {
                Some(id) => id,
                None => {
                    let response = file.begin_upload(context, create).await?;
                    created_disks.push(response.clone());
                    file.send(context, &response).await?;
                    response.id.unwrap_or_default()
                }
            };
            body.spec.uefi_variables = Some(format!("{DISK_PREFIX}{id}"));
        }
        let defined = vm.insert(context.client.call(routes::vms_create(&body)).await?);
        // Wait for the job that creates the UEFI variables.
        job::wait(context, defined.seq).await?;
        for (response, new_disk) in created_disks.iter().zip(&disks) {
            match &new_disk.file {
                Some(file) => file.send(context, response).await?,
                None => job::wait(context, response.seq).await?,
            }
        }
        Ok(defined.clone())
    };
    let result = result.await;
    // Keep an upload that was only interrupted, so that it can be resumed.
    if vm.is_none() || matches!(result, Err(Failure::OperationFailed(_))) {
        roll_back(context, vm, &created_disks).await;
    }
    result
}

/// Disk names are unique in the site. If a disk that the user does not see has the name, a number is appended.
async fn create_disk(context: &Context, body: DiskCreate, file: Option<&ImageFile>) -> Result<WriteResponse, Failure> {
    let stem: String = body.name.chars().take(names::MAX_VM_NAME_CHARS - NAME_SUFFIX_MAX_CHARS).collect();
    let (mut body, mut numbers) = (body, NAME_SUFFIX_NUMBERS);
    loop {
        let result = match file {
            Some(file) => file.begin_upload(context, body.clone()).await,
            None => disk::create(context, &body).await,
        };
        let is_taken = matches!(&result, Err(Failure::Client(ClientError::Problem(it))) if it.code() == "name-taken");
        match numbers.next() {
            Some(number) if is_taken && disk::find(context, &body.name).await?.is_none() => {
                body.name = format!("{stem}-{number}");
            }
            _ => return result,
        }
    }
}

/// The id of the disk `name` if an interrupted run has uploaded all of `file` to it, and no VM has it yet.
async fn find_previous_upload(context: &Context, name: &str, file: &ImageFile) -> Result<Option<String>, Failure> {
    let is_left_over = |disk: &DiskView| disk.with_vm && disk.vms.is_empty() && disk.upload.is_none();
    let Some(disk) = disk::find(context, name).await?.filter(is_left_over) else { return Ok(None) };
    if let Some(job) = disk.job {
        job::wait(context, Seq(job.0)).await?;
    }
    let disk = disk::show(context, name).await?.item;
    Ok(file.matches(context, &disk, file.size_bytes()).await?.then(|| disk.id.to_string()))
}

/// Best-effort rollback. Errors are ignored so that the original failure is reported.
async fn roll_back(context: &Context, vm: Option<WriteResponse>, disks: &[WriteResponse]) {
    for disk in disks {
        let _ = job::cancel(context, disk.seq.0).await;
    }
    let vm = vm.and_then(|vm| vm.id).map(|id| routes::vms_delete(&id));
    let disks = disks.iter().filter_map(|disk| disk.id.as_deref()).map(routes::disks_remove);
    for request in vm.into_iter().chain(disks) {
        let _ = context.client.call(request).await;
    }
}
