//! Control requests for the guest's disks, NICs and CD-ROM drives.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use serde_json::{Value, json};
use vmm_control::{Call, ErrorCode, Reply};

use crate::devices::block::dirty::DirtyLog;
use crate::machine::cdroms::Cdroms;
use crate::machine::device_manager::DeviceManager;

/// Handles a device request without blocking. Other threads wait for storage and the guest, and report by notice.
pub(super) fn handle_request(devices: &Arc<DeviceManager>, id: u64, call: Call, descriptors: Vec<OwnedFd>) -> Reply {
    let outcome = match call {
        Call::PlugDisk { config } => devices.plug_disk(*config, descriptors).map(|device| json!(device)),
        Call::PlugNic { config } => devices.plug_nic(*config, descriptors).map(|device| json!(device)),
        Call::Unplug { id, force } => devices.unplug(&id, force).map(|device| json!(device)),
        Call::SetLink { nic, up } => devices.set_link(&nic, up).map(|()| json!({})),
        Call::DiskFiles { disk, .. } => devices.provide_files(&disk, descriptors).map(|()| json!({})),
        Call::CloseDisks { disks } => devices.close_disks(disks).map(|()| json!({})),
        Call::StageDisk { config } => devices.stage_disk(*config, descriptors).map(|()| json!({})),
        Call::OpenDisks => devices.open_staged().map(|()| json!({})),
        _ => return Reply::error(id, ErrorCode::BadRequest, "not a device request"),
    };
    match outcome {
        Ok(result) => Reply::ok(id, result),
        Err(rejection) => Reply { id, result: None, error: Some(rejection.fault()) },
    }
}

/// Replies with the result of `action` on the dirty log of a disk.
pub(super) fn with_dirty_log(
    devices: &DeviceManager,
    id: u64,
    disk: &str,
    action: impl FnOnce(&DirtyLog) -> Option<Value>,
) -> Reply {
    let log = devices.disks().iter().find(|it| it.name() == disk).and_then(|it| it.files().dirty_log());
    match log.and_then(|log| action(&log)) {
        Some(result) => Reply::ok(id, result),
        None => Reply::error(
            id,
            ErrorCode::NotFound,
            format!("dirty tracking of disk {disk} is not active for this session"),
        ),
    }
}

pub(super) fn attach_scsi(devices: &DeviceManager, id: u64, disk: &str, descriptors: Vec<OwnedFd>) -> Reply {
    let Ok([socket]) = <[OwnedFd; 1]>::try_from(descriptors) else {
        return Reply::error(id, ErrorCode::BadRequest, "attach_scsi needs exactly one socket");
    };
    match devices.disks().iter().find(|it| it.name() == disk).is_some_and(|it| it.attach_scsi(socket.into())) {
        true => Reply::ok(id, json!({})),
        false => Reply::error(id, ErrorCode::NotFound, format!("disk {disk} is not open")),
    }
}

/// Changes the medium of a CD-ROM drive. `image` is its name and size in bytes; `None` ejects it.
pub(super) fn change_medium(
    cdroms: &Cdroms,
    id: u64,
    drive: &str,
    image: Option<(String, u64)>,
    mut descriptors: Vec<OwnedFd>,
) -> Reply {
    let file = descriptors.pop().filter(|_| descriptors.is_empty());
    if image.is_some() != file.is_some() {
        return Reply::error(
            id,
            ErrorCode::BadRequest,
            "an image requires both a name and exactly one file descriptor",
        );
    }
    let medium = image.zip(file).map(|((name, bytes), file)| (name, File::from(file), bytes));
    match cdroms.change(drive, medium) {
        Ok(()) => Reply::ok(id, json!({})),
        Err(fault) => Reply { id, result: None, error: Some(fault) },
    }
}

pub(super) fn cdrom_counters(cdroms: &Cdroms) -> Value {
    cdroms.drives().iter().map(|drive| (drive.id().to_owned(), json!(drive.metrics()))).collect()
}

pub(super) fn disk_counters(devices: &DeviceManager) -> Value {
    devices.disks().iter().map(|disk| (disk.name().to_owned(), json!(disk.metrics()))).collect()
}

pub(super) fn nic_counters(devices: &DeviceManager) -> Value {
    devices.nics().iter().map(|nic| (nic.name().to_owned(), json!(nic.metrics()))).collect()
}
