//! The host side of a CD-ROM drive, and its medium. A drive outlives the machine, so its medium stays inserted across a
//! guest reboot.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

use crate::devices::scsi::cdrom::{Cdrom, SECTOR_BYTES, SavedCdrom};
use crate::devices::scsi::{Blocks, Command, CommandResponse, Sense};
use crate::metrics::Counter;
use crate::sync::locked;

#[derive(Debug, thiserror::Error)]
pub enum MediumError {
    #[error("cannot determine the size of {medium}")]
    Size {
        medium: String,
        #[source]
        source: io::Error,
    },
    #[error("{medium} is empty; it is not a CD or DVD image")]
    Empty { medium: String },
    #[error(
        "{medium} has {bytes} bytes, which is not a multiple of the sector size {SECTOR_BYTES}; it is truncated or \
         not a CD or DVD image"
    )]
    NotWholeSectors { medium: String, bytes: u64 },
    #[error("{medium} has {bytes} bytes, which is more than a drive can address")]
    TooLarge { medium: String, bytes: u64 },
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("drive {drive} already contains {medium}; eject it first")]
pub struct DriveOccupied {
    pub drive: String,
    pub medium: String,
}

/// A medium that the guest has locked must not be replaced. The messages are shown to users.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MediumInUse {
    #[error(
        "the guest has locked {medium} in its CD-ROM drive {drive}, which contains {local_medium} on this host; eject it in \
         the guest, or run `quorate vm set VM --cdrom {medium}`"
    )]
    Replaced { drive: String, medium: String, local_medium: String },
    #[error(
        "the guest has locked {medium} in its CD-ROM drive {drive}, which is empty on this host; eject it in the \
         guest, or make the file available on this host and run `quorate vm set VM --cdrom {medium}`"
    )]
    Missing { drive: String, medium: String },
}

/// The result of an eject request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ejection {
    /// The medium was ejected, or the drive was empty.
    Done,
    /// The guest has locked the drive and was sent an eject request, which it may ignore.
    Requested,
}

/// A read-only disc image.
#[derive(Debug)]
pub struct Medium {
    name: String,
    file: File,
    sectors: u32,
}

impl Medium {
    /// `file` is a file or block device that is open for reading. `name` is shown to users. Blocks on storage.
    pub fn new(name: impl Into<String>, mut file: File) -> Result<Self, MediumError> {
        let medium = name.into();
        match file.seek(SeekFrom::End(0)) {
            Ok(bytes) => Self::with_size(medium, file, bytes),
            Err(source) => Err(MediumError::Size { medium, source }),
        }
    }

    /// Creates a medium from a file of known size.
    pub fn with_size(medium: String, file: File, bytes: u64) -> Result<Self, MediumError> {
        if bytes == 0 {
            return Err(MediumError::Empty { medium });
        }
        if !bytes.is_multiple_of(SECTOR_BYTES) {
            return Err(MediumError::NotWholeSectors { medium, bytes });
        }
        match u32::try_from(bytes / SECTOR_BYTES) {
            Ok(sectors) => Ok(Self { name: medium, file, sectors }),
            Err(_) => Err(MediumError::TooLarge { medium, bytes }),
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn bytes(&self) -> u64 {
        u64::from(self.sectors) * SECTOR_BYTES
    }

    /// Blocks on storage.
    pub fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(bytes, offset)
    }
}

#[derive(Debug, Default, Serialize)]
pub struct DriveMetrics {
    /// Read commands.
    pub reads: Counter,
    /// Bytes delivered to the guest.
    pub bytes: Counter,
    /// Reads that failed in the storage.
    pub errors: Counter,
}

/// The medium in a drive, as shown to users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MediumInfo {
    pub name: String,
    pub bytes: u64,
}

/// A drive's response to an ATAPI packet.
pub enum Reply {
    Data(Vec<u8>),
    Read { medium: Arc<Medium>, blocks: Blocks },
    Sense(Sense),
}

/// The saved state of a drive, without the image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedDrive {
    /// The name of the last inserted medium, which the guest may have ejected.
    medium: Option<String>,
    cdrom: SavedCdrom,
}

pub struct Drive {
    id: String,
    inner: Mutex<Inner>,
    metrics: DriveMetrics,
}

struct Inner {
    cdrom: Cdrom,
    medium: Option<Arc<Medium>>,
    /// The name of the last inserted medium. An eject by the host clears it; an eject by the guest does not.
    last_medium_name: Option<String>,
    /// A medium that the guest has ejected, kept until a thread that may block closes it.
    ejected: Option<Arc<Medium>>,
}

impl Drive {
    /// Creates an empty drive. `id` appears in logs and is the serial number that the guest sees.
    pub fn new(id: impl Into<String>) -> Arc<Self> {
        let id = id.into();
        let cdrom = Cdrom::new(id.clone());
        let inner = Mutex::new(Inner { cdrom, medium: None, last_medium_name: None, ejected: None });
        Arc::new(Self { id, inner, metrics: DriveMetrics::default() })
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    pub fn metrics(&self) -> &DriveMetrics {
        &self.metrics
    }

    pub fn medium_info(&self) -> Option<MediumInfo> {
        let inner = locked(&self.inner);
        inner.medium.as_ref().map(|medium| MediumInfo { name: medium.name.clone(), bytes: medium.bytes() })
    }

    /// The last inserted medium. The guest may have ejected it since.
    pub fn last_medium(&self) -> Option<String> {
        locked(&self.inner).last_medium_name.clone()
    }

    pub fn insert(&self, medium: Medium) -> Result<(), DriveOccupied> {
        let mut inner = locked(&self.inner);
        if let Some(current) = &inner.medium {
            return Err(DriveOccupied { drive: self.id.clone(), medium: current.name.clone() });
        }
        inner.cdrom.insert_medium(medium.sectors);
        inner.last_medium_name = Some(medium.name.clone());
        inner.medium = Some(Arc::new(medium));
        Ok(())
    }

    /// Ejects the medium. If the guest has locked the drive, sends it an eject request instead.
    pub fn eject(&self) -> Ejection {
        let mut inner = locked(&self.inner);
        if let Some(medium) = inner.medium.as_ref().filter(|_| inner.cdrom.is_locked()) {
            tracing::info!(drive = self.id, medium = medium.name, "sent an eject request to the guest");
            inner.cdrom.request_eject();
            return Ejection::Requested;
        }
        inner.last_medium_name = None;
        let medium = inner.medium.take();
        if medium.is_some() {
            inner.cdrom.remove_medium();
        }
        // Closing a file may block.
        drop(inner);
        drop(medium);
        Ejection::Done
    }

    // -- for controllers

    /// Resets the drive for a booting guest.
    pub(crate) fn power_on(&self) {
        locked(&self.inner).cdrom.power_on();
    }

    pub(crate) fn execute(&self, packet: &[u8]) -> Reply {
        let mut inner = locked(&self.inner);
        let response = inner.cdrom.execute(Command(packet));
        if !inner.cdrom.has_medium()
            && let Some(medium) = inner.medium.take()
        {
            tracing::info!(drive = self.id, medium = medium.name, "the guest has ejected the medium");
            inner.ejected = Some(medium);
        }
        match (response, &inner.medium) {
            (CommandResponse::Data(data), _) => Reply::Data(data),
            (CommandResponse::Sense(sense), _) => Reply::Sense(sense),
            (CommandResponse::Read(blocks), Some(medium)) => {
                self.metrics.reads.add(1);
                Reply::Read { medium: Arc::clone(medium), blocks }
            }
            (CommandResponse::Read(_), None) => Reply::Sense(Sense::NO_MEDIUM),
        }
    }

    pub(crate) fn close_ejected(&self) {
        let ejected = locked(&self.inner).ejected.take();
        drop(ejected);
    }

    /// Records a failed read of the medium.
    pub(crate) fn report_unreadable(&self, medium: &Medium, offset: u64, error: &io::Error) {
        tracing::warn!(drive = self.id, medium = medium.name, offset, %error, "cannot read the CD-ROM image");
        self.metrics.errors.add(1);
        locked(&self.inner).cdrom.set_sense(Sense::UNREADABLE);
    }

    pub(crate) fn save(&self) -> SavedDrive {
        let inner = locked(&self.inner);
        SavedDrive { medium: inner.last_medium_name.clone(), cdrom: inner.cdrom.save() }
    }

    /// Restores the guest-visible state. A medium that the guest had ejected stays ejected. If the drive now has a
    /// different medium, the guest sees a media change, unless it has locked the drive: then the restore fails.
    pub(crate) fn restore(&self, saved: &SavedDrive) -> Result<(), MediumInUse> {
        let mut inner = locked(&self.inner);
        let had_medium = saved.cdrom.sectors().is_some();
        if !had_medium && (inner.last_medium_name == saved.medium || inner.medium.is_none()) {
            inner.ejected = inner.medium.take();
            inner.last_medium_name.clone_from(&saved.medium);
        }
        let local_sectors = inner.medium.as_ref().map(|medium| medium.sectors);
        let is_different_medium =
            local_sectors != saved.cdrom.sectors() || local_sectors.is_some() && inner.last_medium_name != saved.medium;
        if is_different_medium && had_medium && saved.cdrom.is_locked() {
            return Err(self.in_use_error(saved, inner.medium.as_deref()));
        }
        inner.cdrom.restore(&saved.cdrom);
        if is_different_medium && had_medium {
            inner.cdrom.remove_medium();
        }
        if let Some(sectors) = local_sectors.filter(|_| is_different_medium) {
            inner.cdrom.insert_medium(sectors);
        }
        Ok(())
    }

    fn in_use_error(&self, saved: &SavedDrive, local_medium: Option<&Medium>) -> MediumInUse {
        let (drive, medium) = (self.id.clone(), saved.medium.clone().unwrap_or_default());
        match local_medium {
            Some(local_medium) => MediumInUse::Replaced { drive, medium, local_medium: local_medium.name.clone() },
            None => MediumInUse::Missing { drive, medium },
        }
    }
}
