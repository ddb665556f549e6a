//! The guest's CD-ROM drives, which persist across resets, and the media that hostd inserts.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::sync::Arc;

use vmm_control::lock::{self, LockMode};
use vmm_control::{CdromConfig, ErrorCode, Fault};

use crate::devices::ahci::{Drive, Drives, Ejection, Medium};

#[derive(Debug, thiserror::Error)]
#[error("cannot open {path} for drive {drive}")]
pub struct MediumOpenError {
    drive: String,
    path: String,
    #[source]
    source: std::io::Error,
}

/// The open ISO images, by drive id.
pub type Media = BTreeMap<String, File>;

/// Opens the configured images. They are read-only, so this is safe while the guest still runs on another host.
pub fn open_media(cdroms: &[CdromConfig]) -> Result<Media, MediumOpenError> {
    let loaded_drives = cdroms.iter().filter_map(|cdrom| Some((cdrom, cdrom.medium.as_ref()?)));
    let open = |(cdrom, medium): (&CdromConfig, &vmm_control::MediumConfig)| {
        let opened = lock::open(&medium.path, false, LockMode::Read);
        let path = medium.path.display().to_string();
        let open_error = |source| MediumOpenError { drive: cdrom.id.clone(), path, source };
        opened.map(|file| (cdrom.id.clone(), file)).map_err(open_error)
    };
    loaded_drives.map(open).collect()
}

#[derive(Default)]
pub struct Cdroms {
    drives: Vec<Arc<Drive>>,
}

impl Cdroms {
    pub fn new(cdroms: &[CdromConfig], mut media: Media) -> Result<Arc<Self>, Box<dyn std::error::Error>> {
        let mut drives = Vec::with_capacity(cdroms.len());
        for cdrom in cdroms {
            let drive = Drive::new(&cdrom.id);
            if let (Some(medium), Some(file)) = (&cdrom.medium, media.remove(&cdrom.id)) {
                drive.insert(Medium::new(&medium.name, file)?)?;
            }
            drives.push(drive);
        }
        Ok(Arc::new(Self { drives }))
    }

    /// The drives by AHCI port, or `None` if the guest has none.
    pub fn by_port(&self) -> Option<Drives> {
        (!self.drives.is_empty()).then(|| std::array::from_fn(|port| self.drives.get(port).cloned()))
    }

    pub fn drives(&self) -> &[Arc<Drive>] {
        &self.drives
    }

    /// The medium last inserted into each drive, even if the guest has ejected it.
    pub fn media(&self) -> BTreeMap<String, Option<String>> {
        self.drives.iter().map(|drive| (drive.id().to_owned(), drive.last_medium())).collect()
    }

    /// The drives whose medium the guest has ejected.
    pub fn ejected(&self) -> BTreeSet<String> {
        let ejected = self.drives.iter().filter(|drive| drive.last_medium().is_some() && drive.medium_info().is_none());
        ejected.map(|drive| drive.id().to_owned()).collect()
    }

    /// Replaces a drive's medium, given as name, file and size. The current one is ejected first; if the guest has
    /// locked the drive, it gets an eject request and the change fails.
    pub fn change(&self, drive: &str, medium: Option<(String, File, u64)>) -> Result<(), Fault> {
        let fault = |code, message: String| Fault { code, message };
        let target_drive = self.drives.iter().find(|candidate| candidate.id() == drive);
        let target_drive =
            target_drive.ok_or_else(|| fault(ErrorCode::NotFound, format!("drive {drive} does not exist")))?;
        // Validate the new medium before ejecting the old one.
        let medium = medium.map(|(name, file, bytes)| Medium::with_size(name, file, bytes)).transpose();
        let medium = medium.map_err(|error| fault(ErrorCode::BadRequest, error.to_string()))?;
        if target_drive.eject() == Ejection::Requested {
            let why = format!("the guest has locked drive {drive}; an eject request was sent");
            return Err(fault(ErrorCode::InvalidState, why));
        }
        match medium {
            Some(medium) => {
                target_drive.insert(medium).map_err(|error| fault(ErrorCode::InvalidState, error.to_string()))
            }
            None => Ok(()),
        }
    }
}
