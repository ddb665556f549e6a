//! Tables of disks.

use hostd_api::read::{Item, List};
use hostd_api::storage::{DiskDetails, DiskView};
use statemachine::storage::{Allocation, format_size};

use crate::output::{Show, Table, Tabular, comma_list, or_dash, rows, serialized_name, yes_no};

fn owner(disk: &DiskView) -> String {
    disk.template.as_ref().map_or_else(|| comma_list(&disk.vms), |template| format!("template {template}"))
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
            let allocation = or_dash(it.layers.last().map(|base| serialized_name(&base.allocation) + suffix));
            vec![
                it.name.clone(),
                serialized_name(&it.content),
                format_size(it.bytes),
                allocation,
                it.storage.clone(),
                serialized_name(&it.status),
                owner(it),
            ]
        })
    }
}

impl Show for Item<DiskDetails> {
    fn table(&self) -> String {
        let (DiskDetails { disk, split_over }, mut table) = (&self.item, Table::without_header());
        table.field("name", &disk.name);
        table.field("id", disk.id);
        table.field(
            "status",
            serialized_name(&disk.status) + &disk.job.map(|job| format!(", by job {job}")).unwrap_or_default(),
        );
        table.field("content", serialized_name(&disk.content));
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
        super::settings::add_fields(&mut table, &disk.settings);
        if let Some(upload) = &disk.upload {
            table.field("uploaded", format!("{} of {} bytes", upload.received_bytes, upload.image.bytes));
        }
        for layer in &disk.layers {
            let allocated =
                layer.allocated_bytes.map(|bytes| format!(", {} allocated", format_size(bytes))).unwrap_or_default();
            let encrypted = if layer.id.is_encrypted() { ", encrypted" } else { "" };
            table.field("layer", format!("{}, {}{encrypted}{allocated}", layer.id, serialized_name(&layer.allocation)));
        }
        table.render()
    }
}
