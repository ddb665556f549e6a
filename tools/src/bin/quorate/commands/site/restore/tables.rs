//! Output of `quorate site restore`.

use std::collections::{BTreeMap, BTreeSet};

use hostd_api::time;
use jiff::Timestamp;
use serde::Serialize;
use statemachine::state::Desired;
use statemachine::storage::DomainPlace;
use statemachine::{Fold, Seq, SiteId};

use crate::output::{Show, Table, format_local_time, or_dash};

/// The site as it was at the restore point.
#[derive(Serialize)]
pub(crate) struct RestoredSite {
    site: SiteId,
    name: String,
    seq: Seq,
    at: Timestamp,
    digest: String,
    oldest: Timestamp,
    newest: Timestamp,
    users: usize,
    vms: usize,
    running_vms: BTreeSet<String>,
    hosts: BTreeSet<String>,
    domains: BTreeMap<String, DomainPlace>,
}

impl RestoredSite {
    pub(crate) fn from_fold(Fold { state, head, stamp }: &Fold, oldest_ms: u64, newest_ms: u64) -> RestoredSite {
        let running = state.vms.values().filter(|vm| vm.desired == Desired::Running);
        RestoredSite {
            site: state.site_id(),
            name: state.site.as_ref().map(|site| site.name.clone()).unwrap_or_default(),
            seq: head.seq,
            at: time::of_ms(stamp.at_ms),
            digest: state.digest().to_string(),
            oldest: time::of_ms(oldest_ms),
            newest: time::of_ms(newest_ms),
            users: state.users.len(),
            vms: state.vms.len(),
            running_vms: running.map(|vm| vm.name.clone()).collect(),
            hosts: state.hosts.values().map(|host| host.name.clone()).collect(),
            domains: state.domains.values().map(|domain| (domain.name.clone(), domain.location.clone())).collect(),
        }
    }
}

/// The options of `quorate storage import`.
fn import_options(place: &DomainPlace) -> String {
    let ceph_options = |ceph: &statemachine::storage::CephAccess| {
        format!("--monitor {} --client {} --key-file FILE", ceph.monitors.join(","), ceph.client)
    };
    match place {
        DomainPlace::Cephfs { ceph, file_system, path } => {
            format!("--cephfs {file_system}:{path} {}", ceph_options(ceph))
        }
        DomainPlace::Rbd { ceph, pool, image } => format!("--rbd {pool}/{image} {}", ceph_options(ceph)),
        DomainPlace::Local { path, .. } => format!("--path {path}"),
        DomainPlace::Shared { path } => format!("--shared {path}"),
        DomainPlace::Nfs { export, .. } => format!("--nfs {export}"),
        DomainPlace::Block { luns, iscsi } => {
            let target = iscsi
                .iter()
                .map(|it| format!("--iscsi {} --target {}", it.portal.replace(',', " --iscsi "), it.target));
            target.chain(luns.iter().map(|lun| format!("--lun {lun}"))).collect::<Vec<_>>().join(" ")
        }
    }
}

impl Show for RestoredSite {
    fn table(&self) -> String {
        let joined =
            |names: &BTreeSet<String>| or_dash((!names.is_empty()).then(|| Vec::from_iter(names.clone()).join(" ")));
        let mut table = Table::without_header();
        table.field("site", format!("{} ({})", self.name, self.site));
        table.field("restore point", format!("seq {}, at {}", self.seq, format_local_time(self.at)));
        table.field("digest", &self.digest);
        table.field("available", format!("{} to {}", format_local_time(self.oldest), format_local_time(self.newest)));
        table.field("users", self.users);
        table.field("VMs", self.vms);
        table.field("running then", joined(&self.running_vms));
        table.field("former hosts", joined(&self.hosts));
        for (name, place) in &self.domains {
            table.field("former domain", format!("{name} {}", import_options(place)));
        }
        table.render()
    }
}
