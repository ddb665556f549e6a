//! Domains, disks, snapshots, templates, pools and jobs.

use hostd_api::read::{Item, List};
use hostd_api::storage::{
    DiskDetails, DiskView, DomainEncryption, DomainFound, DomainReservations, DomainView, JobView, PoolView,
    SnapshotView, TemplateView, VmSnapshots,
};
use statemachine::storage::{Allocation, DomainPlace, SnapshotSchedule, SpaceLevel, format_size};

use super::fields::moment;
use super::table::{memory, or_dash, yes_no};
use super::{Show, Table, Tabular, name};

fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let names: Vec<&str> = names.into_iter().map(String::as_str).collect();
    or_dash((!names.is_empty()).then(|| names.join(", ")))
}

fn rows<T>(header: &[&str], items: &[T], row: impl Fn(&T) -> Vec<String>) -> Table {
    let mut table = Table::with_header(header);
    items.iter().for_each(|item| table.row(row(item)));
    table
}

fn free(domain: &DomainView) -> String {
    let level =
        domain.space_level.filter(|level| *level != SpaceLevel::Enough).map(|level| format!(" ({})", name(&level)));
    or_dash(domain.space.map(|space| format_size(space.free_bytes) + &level.unwrap_or_default()))
}

impl Tabular for List<DomainView> {
    fn to_table(&self) -> Table {
        rows(&["NAME", "TYPE", "STATUS", "SIZE", "FREE", "DISKS", "PLACE"], &self.items, |it| {
            let size = or_dash(it.space.map(|space| format_size(space.total_bytes)));
            vec![
                it.name.clone(),
                it.kind.clone(),
                name(&it.status),
                size,
                free(it),
                it.disks.to_string(),
                it.location.clone(),
            ]
        })
        .sorted()
    }
}

impl Show for Item<DomainView> {
    fn table(&self) -> String {
        let (domain, mut table) = (&self.item, Table::bare());
        table.field("name", &domain.name);
        table.field("id", domain.id);
        table.field("status", name(&domain.status));
        table.field(&domain.kind, &domain.location);
        if let DomainPlace::Block { iscsi: Some(iscsi), .. } = &domain.place {
            table.field("portals", iscsi.portals().collect::<Vec<_>>().join(" "));
        }
        if let Some(ceph) = domain.place.ceph() {
            table.field("monitors", ceph.monitors.join(" "));
            table.field("client", &ceph.client);
        }
        table.field("size", or_dash(domain.space.map(|space| format_size(space.total_bytes))));
        table.field("free", free(domain));
        table.field("warning below", format!("{} %", domain.warning_percent));
        table.field("critical below", or_dash(domain.critical_bytes.map(format_size)));
        table.field("disks", domain.disks);
        table.field("required", yes_no(domain.required));
        table.field("metadata owner", format!("{}, generation {}", or_dash(domain.keeper.as_ref()), domain.generation));
        table.field("stale writes rejected", domain.stale_writes);
        domain.troubles.iter().for_each(|(host, why)| table.field(&format!("inaccessible from {host}"), why));
        table.render()
    }
}

impl Show for Item<DomainReservations> {
    fn table(&self) -> String {
        let mut table = Table::bare();
        table.field("enabled", yes_no(self.item.enabled));
        table.field("reserved", yes_no(self.item.reserved));
        for host in &self.item.hosts {
            let error = host.error.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            let identity = match &host.ceph_client {
                Some(address) => format!("client {address}, "),
                None if host.key_hex.is_empty() => String::new(),
                None => format!("key {}, ", host.key_hex),
            };
            table.field(&format!("host {}", host.host), format!("{identity}{}{error}", host.status));
        }
        table.render()
    }
}

impl Show for Item<DomainEncryption> {
    fn table(&self) -> String {
        let (found, mut table) = (&self.item, Table::bare());
        table.field("encrypts new disks", yes_no(found.by_default));
        let missing = if found.is_key_missing { ", missing on this site" } else { "" };
        table.field("key", found.fingerprint.as_ref().map_or("none yet".to_owned(), |it| format!("{it}{missing}")));
        if found.needs_key_copy && !found.is_key_missing {
            table
                .field("copy of the key", "none, so no disk can be encrypted; see `quorate storage import-key --help`");
        }
        table.field("encrypted", listed(&found.encrypted));
        table.field("partly encrypted", listed(&found.partial));
        table.field("unencrypted", listed(&found.unencrypted));
        table.render()
    }
}

impl Show for DomainFound {
    fn table(&self) -> String {
        let mut table = Table::bare();
        table.field(
            "domain",
            format!("{} ({}), of {}", self.name, self.id, if self.of_ovirt { "oVirt" } else { "Quorate" }),
        );
        table.field("attached elsewhere", yes_no(self.attached_elsewhere));
        table.field("vms", listed(&self.vms));
        table.field("templates", listed(&self.templates));
        table.field("disks", self.disks);
        table.field("snapshots", self.snapshots);
        self.notes.iter().for_each(|note| table.field("note", note));
        table.render()
    }
}

fn owner(disk: &DiskView) -> String {
    disk.template.as_ref().map_or_else(|| listed(&disk.vms), |template| format!("template {template}"))
}

/// The layers above a preallocated base. They are thin, so the guest's writes need free space on the domain.
fn overlays_on_preallocated(disk: &DiskView) -> usize {
    let is_preallocated = disk.layers.last().is_some_and(|base| base.allocation == Allocation::Preallocated);
    if is_preallocated { disk.layers.len() - 1 } else { 0 }
}

impl Tabular for List<DiskView> {
    fn to_table(&self) -> Table {
        rows(&["NAME", "CONTENT", "SIZE", "ALLOCATION", "STORAGE", "STATUS", "ATTACHED TO"], &self.items, |it| {
            let suffix = if overlays_on_preallocated(it) > 0 { "+thin" } else { "" };
            let allocation = or_dash(it.layers.last().map(|base| name(&base.allocation) + suffix));
            vec![
                it.name.clone(),
                name(&it.content),
                format_size(it.bytes),
                allocation,
                it.storage.clone(),
                name(&it.status),
                owner(it),
            ]
        })
    }
}

impl Show for Item<DiskDetails> {
    fn table(&self) -> String {
        let (DiskDetails { disk, split_over }, mut table) = (&self.item, Table::bare());
        table.field("name", &disk.name);
        table.field("id", disk.id);
        table.field("status", name(&disk.status) + &disk.job.map(|job| format!(", by job {job}")).unwrap_or_default());
        table.field("content", name(&disk.content));
        table.field("size", format_size(disk.bytes));
        if let overlays @ 1.. = overlays_on_preallocated(disk) {
            let bytes = format_size(disk.bytes * overlays as u64);
            table.field("not preallocated", format!("up to {bytes} in thin overlays"));
        }
        table.field("storage", &disk.storage);
        if !split_over.is_empty() {
            table.field("split over", split_over.join(", "));
        }
        table.field("attached to", owner(disk));
        table.field("deleted with its VM", yes_no(disk.with_vm));
        table.field("shareable", yes_no(disk.shareable));
        table.field("wipe after delete", yes_no(disk.wipe));
        if let Some(upload) = &disk.upload {
            table.field("uploaded", format!("{} of {} bytes", upload.received_bytes, upload.image.bytes));
        }
        for layer in &disk.layers {
            let takes =
                layer.allocated_bytes.map(|bytes| format!(", {} allocated", format_size(bytes))).unwrap_or_default();
            let encrypted = if layer.id.is_encrypted() { ", encrypted" } else { "" };
            table.field("layer", format!("{}, {}{encrypted}{takes}", layer.id, name(&layer.allocation)));
        }
        table.render()
    }
}

impl Tabular for List<SnapshotView> {
    fn to_table(&self) -> Table {
        rows(&["NAME", "TAKEN", "CONSISTENCY", "MEMORY", "DISKS", "NOTE"], &self.items, |it| {
            vec![
                it.name.clone(),
                moment(it.at),
                name(&it.consistency),
                yes_no(it.memory).to_owned(),
                listed(&it.disks),
                it.note.clone(),
            ]
        })
    }
}

#[derive(serde::Serialize)]
pub(crate) struct SnapshotList {
    #[serde(flatten)]
    list: List<SnapshotView>,
    schedule: Option<SnapshotSchedule>,
}

impl From<Item<VmSnapshots>> for SnapshotList {
    fn from(Item { applied_seq, item }: Item<VmSnapshots>) -> SnapshotList {
        SnapshotList { list: List { applied_seq, items: item.snapshots }, schedule: item.schedule }
    }
}

impl Show for SnapshotList {
    fn table(&self) -> String {
        let schedule = self
            .schedule
            .map(|it| format!("schedule: every {}, keeping {}\n", super::interval(it.every_minutes), it.keep));
        self.list.table() + &schedule.unwrap_or_default()
    }
}

impl Tabular for List<TemplateView> {
    fn to_table(&self) -> Table {
        rows(&["NAME", "VERSION", "READY", "VCPUS", "MEMORY", "DISKS", "NOTE"], &self.items, |it| {
            let (version, ready) = (it.version.to_string(), yes_no(it.ready).to_owned());
            vec![
                it.name.clone(),
                version,
                ready,
                it.vcpus.to_string(),
                memory(it.memory_mib),
                listed(&it.disks),
                it.note.clone(),
            ]
        })
    }
}

impl Tabular for List<PoolView> {
    fn to_table(&self) -> Table {
        rows(&["NAME", "TEMPLATE", "VMS", "TAKEN", "PRESTARTED", "STATELESS"], &self.items, |it| {
            let (vms, taken) =
                (format!("{} of {}", it.vms.len(), it.size), it.vms.values().filter(|taken| **taken).count());
            vec![
                it.name.clone(),
                it.template.clone(),
                vms,
                taken.to_string(),
                it.prestarted.to_string(),
                yes_no(it.stateless).to_owned(),
            ]
        })
    }
}

impl Tabular for List<JobView> {
    fn to_table(&self) -> Table {
        rows(&["JOB", "CREATED", "WHAT", "STATUS", "HOST", "DETAIL"], &self.items, |it| {
            let percent = it.progress.done_bytes.saturating_mul(100).checked_div(it.progress.total_bytes);
            let status = name(&it.status) + &percent.map(|percent| format!(" {percent} %")).unwrap_or_default();
            let what = format!("{} {}", it.kind.name(), it.subject);
            vec![
                it.id.to_string(),
                moment(it.ordered),
                what,
                status,
                or_dash(it.host.as_ref()),
                it.detail.clone().unwrap_or_default(),
            ]
        })
    }
}
