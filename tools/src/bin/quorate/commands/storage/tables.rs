//! Tables of storage domains and their SPMs.

use hostd_api::host::SpmView;
use hostd_api::read::{Item, List};
use hostd_api::storage::{DomainEncryption, DomainFound, DomainReservations, DomainView};
use statemachine::storage::{DomainPlace, SpaceLevel, format_size};

use crate::output::{Show, Table, Tabular, comma_list, or_dash, rows, serialized_name, yes_no};

fn free_space_cell(domain: &DomainView) -> String {
    let level = domain
        .space_level
        .filter(|level| *level != SpaceLevel::Enough)
        .map(|level| format!(" ({})", serialized_name(&level)));
    or_dash(domain.space.map(|space| format_size(space.free_bytes) + &level.unwrap_or_default()))
}

impl Tabular for List<DomainView> {
    fn to_table(&self) -> Table {
        rows(&["NAME", "TYPE", "STATUS", "SIZE", "FREE", "DISKS", "PLACE"], &self.items, |it| {
            let size = or_dash(it.space.map(|space| format_size(space.total_bytes)));
            vec![
                it.name.clone(),
                it.kind.clone(),
                serialized_name(&it.status),
                size,
                free_space_cell(it),
                it.disks.to_string(),
                it.location.clone(),
            ]
        })
        .sorted()
    }
}

impl Show for Item<DomainView> {
    fn table(&self) -> String {
        let (domain, mut table) = (&self.item, Table::without_header());
        table.field("name", &domain.name);
        table.field("id", domain.id);
        table.field("status", serialized_name(&domain.status));
        table.field(&domain.kind, &domain.location);
        if let DomainPlace::Block { iscsi: Some(iscsi), .. } = &domain.place {
            table.field("portals", iscsi.portals().collect::<Vec<_>>().join(" "));
        }
        if let Some(ceph) = domain.place.ceph() {
            table.field("monitors", ceph.monitors.join(" "));
            table.field("client", &ceph.client);
        }
        table.field("size", or_dash(domain.space.map(|space| format_size(space.total_bytes))));
        table.field("free", free_space_cell(domain));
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
        let mut table = Table::without_header();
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
        let (encryption, mut table) = (&self.item, Table::without_header());
        table.field("encrypts new disks", yes_no(encryption.by_default));
        let missing_key_note = if encryption.is_key_missing { ", missing on this site" } else { "" };
        table.field(
            "key",
            encryption.fingerprint.as_ref().map_or("none yet".to_owned(), |it| format!("{it}{missing_key_note}")),
        );
        if encryption.needs_key_copy && !encryption.is_key_missing {
            table
                .field("copy of the key", "none, so no disk can be encrypted; see `quorate storage import-key --help`");
        }
        table.field("encrypted", comma_list(&encryption.encrypted));
        table.field("partly encrypted", comma_list(&encryption.partial));
        table.field("unencrypted", comma_list(&encryption.unencrypted));
        table.render()
    }
}

impl Show for DomainFound {
    fn table(&self) -> String {
        let mut table = Table::without_header();
        table.field(
            "domain",
            format!("{} ({}), of {}", self.name, self.id, if self.of_ovirt { "oVirt" } else { "Quorate" }),
        );
        table.field("attached elsewhere", yes_no(self.attached_elsewhere));
        table.field("vms", comma_list(&self.vms));
        table.field("templates", comma_list(&self.templates));
        table.field("disks", self.disks);
        table.field("snapshots", self.snapshots);
        self.notes.iter().for_each(|note| table.field("note", note));
        table.render()
    }
}

impl Show for List<SpmView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["DATA CENTER", "SPM HOST", "TOKEN"]);
        for spm in &self.items {
            let host = match (&spm.host_name, spm.host) {
                (Some(name), Some(id)) => format!("{name} (id {id})"),
                (_, host) => or_dash(host),
            };
            table.row(vec![spm.data_center_name.clone(), host, or_dash(spm.token)]);
        }
        table.internal_column("TOKEN").sorted().render()
    }
}
