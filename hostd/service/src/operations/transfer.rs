//! The definitions for an import or export. Both need the role that uploads and downloads disks.

use std::collections::BTreeSet;
use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hostd_api::Problem;
use hostd_api::display::printable;
use hostd_api::host_device::DeviceMappingView;
use hostd_api::network::NetworkView;
use hostd_api::problem::Code;
use hostd_api::storage::{DiskView, find};
use hostd_api::transfer::{
    DEFINITION_MAX_BYTES, ImportImage, ImportPreview, ImportPreviewBody, OvfDisk, OvfPackage, OvfVariables,
};
use hostd_api::vm::VmView;
use hostd_node::guest_documents;
use statemachine::rejection::EntityKind;
use statemachine::state::{Roles, Scope, VmSpec};
use statemachine::storage::StoredDisk;
use statemachine::{Rejection, State};
use tokio::sync::Semaphore;
use vmdef::{Image, Location, Selection};
use vmtransfer::export::{DiskSizes, ExportedDisk, OvaContents};
use vmtransfer::import::{self, ImportOptions, site};

use super::Requester;
use super::host_devices::usable_mappings;
use super::project_access::{require, require_or_membership};
use crate::auth::Right;

const SECTOR_BYTES: u64 = 512;

/// Bounds the CPU time and memory that conversions take from the host.
static CONVERSION_SLOTS: Semaphore = Semaphore::const_new(2);

/// A caller who may import VMs. An API gets one before it reads the large body of the request.
pub struct Importer {
    requester: Requester,
}

impl Importer {
    pub fn authorize(requester: Requester) -> Result<Importer, Problem> {
        require_or_membership(requester.caller, &requester.host.member.current_fold().state, Right::Administer)?;
        Ok(Importer { requester })
    }

    /// Converts a definition without changing anything.
    pub async fn preview(&self, body: ImportPreviewBody) -> Result<ImportPreview, Problem> {
        let project = self.requester.project;
        let fold = self.requester.current_fold().await?;
        let roles = self.requester.caller.scoped_roles(&fold.state);
        let permit = CONVERSION_SLOTS.acquire().await;
        let conversion = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let file = body.file_name.clone();
            let mappings = usable_mappings(&fold.state, roles.as_ref(), project);
            convert(&fold.state, roles.as_ref(), body, &mappings)
                .map_err(|why| Problem::new(Code::BadRequest, printable(&format!("cannot import {file}: {why}"))))
        });
        conversion.await.map_err(|error| Problem::new(Code::Internal, format!("the conversion failed: {error}")))?
    }
}

/// `roles` limits the networks and VMs that the result may name.
fn convert(
    state: &State,
    roles: Option<&Roles>,
    body: ImportPreviewBody,
    mappings: &[DeviceMappingView],
) -> Result<ImportPreview, String> {
    let bytes = BASE64_STANDARD.decode(&body.content_base64).map_err(|_| "content_base64 is not valid base64")?;
    if bytes.len() > DEFINITION_MAX_BYTES {
        return Err(format!("it has more than {DEFINITION_MAX_BYTES} bytes, too many for a VM's definition"));
    }
    let mut networks = NetworkView::all(state);
    networks.retain(|network| roles.is_none_or(|roles| roles.can_view_network(state, &network.name)));
    let conversion = vmdef::Options {
        bridges: body.networks,
        networks: site::physical_networks(&networks),
        device_mappings: site::device_mappings(mappings),
        devices: body.devices,
        force_bios: body.bios,
        force_virtio: body.virtio,
        new_macs: body.unique,
        local_time_minutes: body.utc_offset_minutes.into(),
        ..vmdef::Options::default()
    };
    let options = ImportOptions { name: body.name, upload: true, conversion, ..ImportOptions::default() };
    let stem = Path::new(&body.file_name).file_stem().unwrap_or_default().to_string_lossy();
    let mut imported = import::read_with_kept_settings(
        bytes,
        &stem,
        &Selection { vm: body.vm, configuration: body.configuration },
        &options,
        &body.keep,
    )?;
    if body.unique {
        site::make_unique(&mut imported);
    }
    let uuid = imported.definition.spec.smbios.as_ref().and_then(|smbios| smbios.uuid);
    let uuid_owners = state.vms.iter().filter(|(id, vm)| Some(vm.spec.smbios.effective_uuid(**id)) == uuid);
    let uuid_owners = uuid_owners.filter(|(id, _)| roles.is_none_or(|roles| roles.can_view_vm(state, **id)));
    let uuid_owners: Vec<_> = uuid_owners.map(|(id, vm)| VmView::of(state, *id, vm)).collect();
    site::remove_used_uuid(&mut imported, &uuid_owners);
    let mut definition = imported.definition;
    definition.spec.uefi_variables.take_if(|_| imported.uefi_variables.is_none());
    let disk = |(index, image)| ImportImage {
        has_backing: imported.disks_with_backing.contains(&index),
        ..describe_image(image)
    };
    Ok(ImportPreview {
        definition,
        disks: imported.images.iter().enumerate().map(disk).collect(),
        uefi_variables: imported.uefi_variables.as_ref().map(describe_image),
        source_networks: imported.source_networks,
        invalid_networks: imported.invalid_bridges,
        notices: imported.not_imported.iter().map(|notice| printable(notice)).collect(),
        had_autostart: imported.had_autostart,
    })
}

fn describe_image(image: &Image) -> ImportImage {
    let (location, format) = (printable(&image.location.to_string()), image.format.clone());
    let base = ImportImage { location, format, encrypted: image.encrypted, ..ImportImage::default() };
    match image.location.clone() {
        Location::File { name, gzip, chunked } => ImportImage { file: Some(name), gzip, chunked, ..base },
        Location::Path(path) => ImportImage { file: Some(path), ..base },
        Location::Empty { bytes } => ImportImage { empty_bytes: Some(bytes.next_multiple_of(SECTOR_BYTES)), ..base },
        _ => base,
    }
}

pub async fn ovf_package(requester: &Requester, name: &str) -> Result<OvfPackage, Problem> {
    let local_fold = requester.host.member.current_fold();
    require_or_membership(
        requester.caller.with_scope(&local_fold.state, Scope::Site),
        &local_fold.state,
        Right::Administer,
    )?;
    let fold = requester.host.member.read_linearizable().await?;
    let state = &fold.state;
    let (id, vm) = requester.caller.authorized_vm(state, name)?;
    // A role on the VM or on its cluster does not allow downloading its disks.
    let scope = state.project_of_vm(id).filter(|it| state.projects.contains(it)).map_or(Scope::Site, Scope::Project);
    require(requester.caller.with_scope(state, scope), state, Right::Administer)?;
    let spec = decrypted_spec(requester, &vm.name, &vm.spec).await?;
    let vm = VmView { spec: spec.into(), ..VmView::of(state, id, vm) };
    let contents = OvaContents::new(&vm);
    let sizes_of = |disk: &ExportedDisk<'_>| {
        let view = DiskView::of(state, disk.id, BTreeSet::new());
        let view = view.ok_or_else(|| find::not_found(EntityKind::Disk, &disk.id.to_string()))?;
        Ok(DiskSizes { capacity_bytes: view.bytes, file_bytes: None })
    };
    let sizes: Vec<_> = contents.disks.iter().map(sizes_of).collect::<Result<_, Problem>>()?;
    let describe_error = |error| Problem::new(Code::Internal, format!("cannot describe VM {}: {error}", vm.name));
    let variables =
        |(disk, file): (_, &str)| OvfVariables { disk, file: file.to_owned(), bytes: StoredDisk::VARIABLES_BYTES };
    Ok(OvfPackage {
        envelope: contents.envelope(&sizes).map_err(describe_error)?,
        disks: contents.disks.iter().map(|disk| OvfDisk { disk: disk.id, file: disk.file.clone() }).collect(),
        uefi_variables: contents.uefi_variables.zip(contents.variables_file()).map(variables),
        omitted: contents.omitted().into_iter().map(str::to_owned).collect(),
    })
}

/// Clients may retry if the leader did not respond, but not if the site lacks the key.
async fn decrypted_spec(requester: &Requester, name: &str, spec: &VmSpec) -> Result<VmSpec, Problem> {
    let node = requester.host.member.node();
    let why = match guest_documents::decrypted_spec(node, spec.clone()).await {
        Ok(spec) => return Ok(spec),
        Err(why) => why,
    };
    let lacks_key =
        guest_documents::undecryptable_documents(node, spec).await.is_ok_and(|documents| !documents.is_empty());
    Err(match lacks_key {
        true => Rejection::VmState { name: name.to_owned(), why }.into(),
        false => Problem::new(Code::Retry, format!("cannot export VM {name}: {why}")),
    })
}
