//! One of each event and command about storage. Between them they hold each step, task and source.

use std::sync::Arc;

use statemachine::Event;
use statemachine::command::*;
use statemachine::event::*;
use statemachine::ids::*;
use statemachine::state::{Disk, Sealed};
use statemachine::storage::extents::Extents;
use statemachine::storage::*;
use uuid::Uuid;

const DOMAIN: DomainId = DomainId(Uuid::from_u128(1));
const DISK: DiskId = DiskId(Uuid::from_u128(2));
const UPPER: VolumeId = VolumeId(Uuid::from_u128(3));
const LOWER: VolumeId = VolumeId(Uuid::from_u128(4));
const SNAPSHOT: SnapshotId = SnapshotId(Uuid::from_u128(5));
const TEMPLATE: TemplateId = TemplateId(Uuid::from_u128(6));
const POOL: VmPool = VmPool { template: TEMPLATE, size: 3, prestarted: 1, stateless: true };

fn name() -> String {
    "name".to_owned()
}

fn image() -> Image {
    Image { format: ImageFormat::Vmdk, bytes: 9, sha256: Some("00".to_owned()) }
}

fn steps() -> Vec<JobStep> {
    let (disk, domain, file) = (DISK, DOMAIN, Box::new(Disk::raw("root", "/srv/a")));
    let made = [
        (Source::Zeros, StepEffect::Nothing),
        (Source::Unwritten, StepEffect::Nothing),
        (Source::Overlay(LOWER), StepEffect::Restore { snapshot: SNAPSHOT, preview: true, memory: false }),
        (Source::Copy(LOWER), StepEffect::Seal),
        (Source::Upload(image()), StepEffect::Refresh),
        (Source::Path(file), StepEffect::Adopt),
        (Source::Memory, StepEffect::Snapshot { name: name(), note: "why".to_owned(), kind: SnapshotKind::Scheduled }),
    ];
    let new = |source| vec![NewVolume { disk, domain, allocation: Allocation::Sparse, bytes: MIB, source }];
    let others = [
        JobStep::Receive { disk },
        JobStep::Move { disk, domain },
        JobStep::Merge { disk, rounds: 2 },
        JobStep::Replace { disk, replacements: [(UPPER, LOWER)].into() },
        JobStep::Delete { volumes: vec![UPPER] },
    ];
    made.into_iter()
        .map(|(source, effect)| JobStep::CreateVolumes { volumes: new(source), effect })
        .chain(others)
        .collect()
}

fn tasks() -> Vec<Task> {
    vec![
        Task::Fill { volume: UPPER, source: Source::Zeros },
        Task::Convert { from: LOWER, image: image(), to: UPPER },
        Task::Receive(UPPER),
        Task::Seal(vec![UPPER]),
        Task::CopyLayer { from: LOWER, to: UPPER },
        Task::CheckWrittenSize(UPPER),
        Task::CloseDisks { disks: vec![DISK], freeze: true },
        Task::Commit { child: UPPER, parent: LOWER },
        Task::Rebase { volume: UPPER, onto: LOWER },
        Task::LoadMemory(UPPER),
        Task::Delete(UPPER),
    ]
}

pub(crate) fn events() -> Vec<Event> {
    let (domain, disk, volume, snapshot, template) = (DOMAIN, DISK, UPPER, SNAPSHOT, TEMPLATE);
    let (vm, host, job, token) = (VmId(Uuid::from_u128(7)), HostId(8), JobId(9), Seq(10));
    let (why, spec, extents) =
        (|| Some("why".to_owned()), Arc::new(super::spec()), vec![Extents { lun: 1, first: 2, count: 3 }]);
    let (progress, space) = (Progress { done_bytes: 1, total_bytes: 2 }, Space { total_bytes: 2, free_bytes: 1 });
    let iscsi = Some(Iscsi { portal: "192.0.2.1:3260".to_owned(), target: "iqn.a".to_owned(), user: Some(name()) });
    let san = Domain {
        name: name(),
        data_center: DataCenterId(1),
        location: DomainPlace::Block { luns: vec!["1".to_owned()], iscsi },
        secret: Some(Sealed::default()),
        phase: DomainPhase::Detached,
        layout: BlockLayout { luns: vec![Lun { id: name(), start: MIB, extents: 9 }], reserved: extents.clone() },
        required: true,
        warning_percent: 10,
        critical_bytes: Some(GIB),
    };
    let (content, owner, allocation) =
        (DiskContent::Variables, DiskOwner::Template(template), Allocation::Preallocated);
    let stored = StoredDisk { name: name(), content, domain, top: Some(UPPER), shareable: false, wipe: true, owner };
    let layer = StoredVolume { domain, disk, parent: Some(LOWER), allocation, bytes: MIB, extents, wipe: true };
    let kept = Snapshot {
        name: name(),
        note: "why".to_owned(),
        kind: SnapshotKind::BeforePreview,
        at_ms: 11,
        consistency: Consistency::Crash,
        spec: spec.clone(),
        volumes: [(disk, LOWER)].into(),
        memory: Some(UPPER),
    };
    let ordered = Job {
        kind: JobKind::Template,
        subject: name(),
        vm: Some(vm),
        live: true,
        host: Some(host),
        locks: [disk].into(),
        domains: [domain].into(),
        steps: vec![JobStep::Receive { disk }],
        product: Some(JobProduct::Template(template)),
        created_ms: 11,
        attempt: Some(token),
        progress,
        last_error: why(),
    };
    vec![
        DomainDefined { domain, definition: san }.into(),
        DomainRemoved { domain, name: name() }.into(),
        DomainObserved { domain, name: name(), host, trouble: why() }.into(),
        DomainSpaceReported { domain, name: name(), space, level: SpaceLevel::Critical }.into(),
        DomainKeeperChanged { domain, host, generation: 3 }.into(),
        StaleWriteRefused { domain, host, token: 3, job: Some(job) }.into(),
        DiskDefined { disk, definition: stored }.into(),
        DiskRemoved { disk, name: name() }.into(),
        VolumeDefined { volume, definition: layer }.into(),
        VolumeRemoved { volume }.into(),
        SnapshotDefined { vm, snapshot, definition: kept }.into(),
        SnapshotRemoved { vm, snapshot, name: name() }.into(),
        SnapshotRestored { vm, snapshot, name: name(), host, suspension: Some(token.into()) }.into(),
        VmGenerationChanged { vm, generation: uuid::Uuid::from_u128(9) }.into(),
        SnapshotScheduleChanged { vm, schedule: Some(SnapshotSchedule { every_minutes: 60, keep: 2 }) }.into(),
        TemplateDefined { template, definition: Template { name: name(), version: 2, note: "why".to_owned(), spec } }
            .into(),
        TemplateRemoved { template, name: name() }.into(),
        PoolDefined { name: name(), pool: POOL }.into(),
        PoolRemoved { name: name() }.into(),
        PoolMemberChanged { vm, member: PoolMember { pool: name(), taken: true, reset_at: token } }.into(),
        JobOrdered { job, definition: Box::new(ordered) }.into(),
        JobProgressed { job, progress }.into(),
        JobAdvanced { job, steps: steps() }.into(),
        JobEnded { job, kind: JobKind::Cleanup, subject: name(), vm: Some(vm), failure: why() }.into(),
        AttemptBegan { attempt: Attempt { job, host, epoch: Some(Epoch(12)), tasks: tasks(), fenced: false } }.into(),
        AttemptFenced { job, token, host }.into(),
        AttemptEnded { job, token, host, failure: why() }.into(),
    ]
}

pub(crate) fn commands(host: HostId, vm: VmId) -> Vec<StorageCommand> {
    use StorageCommand as C;
    let (domain, disk, snapshot, from) = (DOMAIN, DISK, SNAPSHOT, CloneSource::Vm(vm));
    vec![
        C::DomainAdd {
            domain,
            name: name(),
            location: DomainPlace::Shared { path: name() },
            secret: None,
            generation: 1,
        },
        C::DomainSetLayout { domain, luns: Vec::new(), layout: BlockLayout::default() },
        C::DomainImportRecords { domain, items: Vec::new() },
        C::DomainChange { domain, change: DomainChange::default() },
        C::DomainRemove { domain, force: false },
        C::DomainDeleteUnused { domain },
        C::DiskCreate { disk: NewDisk::default(), from: DiskOrigin::Blank },
        C::DiskChange { disk, name: None, wipe: None },
        C::DiskResize { disk, bytes: MIB },
        C::DiskMove { disk, domain },
        C::DiskRemove { disk },
        C::DiskMerge { disk },
        C::DiskAdopt { vm, domain: None },
        C::SnapshotCreate { vm, name: None, note: name(), memory: false },
        C::SnapshotRestore { vm, snapshot, preview: false, memory: false },
        C::SnapshotRemove { vm, snapshot },
        C::SnapshotSchedule { vm, schedule: None },
        C::TemplateCreate { name: name(), note: name(), from, domain: None, seal: false },
        C::TemplateRemove { template: TEMPLATE },
        C::VmClone { name: name(), from, full: true, domain: None, change: Box::default() },
        C::PoolSet { name: name(), pool: POOL },
        C::PoolRemove { name: name() },
        C::PoolAllocateVm { name: name() },
        C::PoolFill { name: name() },
        C::PoolResetVm { vm },
        C::JobCancel { job: JobId(1) },
        C::Report { host, report: StorageReport::RequestGeneration { domain } },
        C::DomainSetPortals { domain, portals: Vec::new() },
        C::DomainGrow { domain, extents: Vec::new() },
        C::DiskOverwrite { disk },
        C::DiskOverwriteCommit { job: JobId(1) },
        C::DiskOverwriteWith { disk, mode: statemachine::storage::OverwriteMode::InPlace },
        C::SnapshotCreatePartial { vm, name: None, note: name(), memory: false, disks: [disk].into() },
        C::SnapshotRemoveDisk { vm, snapshot, disk },
        C::DiskRemoveWithSnapshots { disk },
        C::DomainSetReservations { domain, is_enabled: true },
        C::DiskSparsify { disk },
        C::DiskSettingsChange {
            disk,
            name: None,
            wipe: None,
            settings: vec![statemachine::settings::DiskSetting::DeleteProtected(true)],
        },
        C::DomainSetEncryption { domain, by_default: true },
        C::DomainSetKey {
            domain,
            key: statemachine::storage::DomainKey { fingerprint: "a".repeat(32), secret: Some(Default::default()) },
        },
    ]
}
