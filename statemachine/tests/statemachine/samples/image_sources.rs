//! Samples of the commands and events of image sources.

use statemachine::Event;
use statemachine::command::{ImageSourceChange, StorageCommand};
use statemachine::event::{
    ImageRefreshEnded, ImageRefreshRequested, ImageRefreshStarted, ImageSourceDefined, ImageSourceRemoved,
    ImageVersionDefined,
};
use statemachine::state::Sealed;
use statemachine::storage::{
    DiskId, DomainId, ImageRefreshOutcome, ImageSourceSettings, ImageVersion, SealedUrl, SnapshotSchedule,
};
use uuid::Uuid;

const DISK: DiskId = DiskId(Uuid::from_u128(0x500));
const SCHEDULE: SnapshotSchedule = SnapshotSchedule { every_minutes: 1440, keep: 1 };

pub(crate) fn name() -> String {
    "debian".to_owned()
}

pub(crate) fn url(file: &str) -> SealedUrl {
    SealedUrl { redacted: format!("https://images.invalid/{file}"), sealed: Sealed(vec![1, 2, 3]) }
}

pub(crate) fn create(name: String, domain: Option<DomainId>) -> StorageCommand {
    StorageCommand::ImageSourceCreate { name, url: url("debian.qcow2"), checksum_url: None, domain, schedule: SCHEDULE }
}

pub(crate) fn commands() -> Vec<StorageCommand> {
    vec![
        create(name(), None),
        StorageCommand::ImageSourceChange { name: name(), change: ImageSourceChange::default() },
        StorageCommand::ImageSourceRemove { name: name() },
        StorageCommand::ImageRefreshRequest { name: name() },
        StorageCommand::ImageRefreshStart { name: name() },
        StorageCommand::ImageRefreshEnd { name: name(), disk: DISK, outcome: ImageRefreshOutcome::Unchanged },
    ]
}

pub(crate) fn events() -> Vec<Event> {
    let (checksum_url, domain) = (Some(url("SHA512SUMS")), DomainId(Uuid::from_u128(1)));
    let settings = ImageSourceSettings { url: url("debian.qcow2"), checksum_url, domain, schedule: SCHEDULE };
    let version = ImageVersion { source: name(), number: 2, checksum: "sha256:00".to_owned() };
    vec![
        ImageSourceDefined { name: name(), settings }.into(),
        ImageSourceRemoved { name: name() }.into(),
        ImageRefreshRequested { name: name() }.into(),
        ImageRefreshStarted { name: name(), disk: DISK }.into(),
        ImageRefreshEnded { name: name(), version: Some(2), failure: None }.into(),
        ImageVersionDefined { disk: DISK, version }.into(),
    ]
}
