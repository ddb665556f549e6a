//! The tables of the site's own backup, of standby VMs, and of the files in a backup.

use std::collections::{BTreeMap, BTreeSet};

use hostd_api::backup::{BackupDirectory, FailoverPrediction, SiteBackupStatus, StandbyView};
use hostd_api::read::List;
use hostd_api::time;
use jiff::Timestamp;
use serde::Serialize;
use statemachine::state::Desired;
use statemachine::storage::{DomainPlace, format_size};
use statemachine::{Fold, Seq, SiteId};

use super::fields::{interval, moment};
use super::table::{Table, or_dash};
use super::{Show, name};

pub(crate) fn site_backup_table(status: &SiteBackupStatus) -> String {
    if status.repositories.is_empty() {
        return "The site's configuration is in no backup that you can see; a site admin can create a repository, or \
                run `quorate backup repository set NAME --site-backup true`.\n"
            .to_owned();
    }
    let mut table = Table::with_header(&["SITE BACKUP IN", "STATUS", "VERIFIED", "DETAIL"]);
    for it in &status.repositories {
        let (state, detail) = match (&it.error, it.verified) {
            _ if status.is_on_hold => ("on hold", "run `quorate site resume`"),
            (Some(why), _) => ("failing", why.as_str()),
            (None, None) => ("pending", ""),
            (None, Some(_)) => ("current", ""),
        };
        table.row(vec![it.repository.clone(), state.to_owned(), or_dash(it.verified.map(moment)), detail.to_owned()]);
    }
    table.render()
}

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
    pub(crate) fn of(Fold { state, head, stamp }: &Fold, oldest_ms: u64, newest_ms: u64) -> RestoredSite {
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
            domains: state.domains.values().map(|domain| (domain.name.clone(), domain.place.clone())).collect(),
        }
    }
}

/// The options of `quorate storage import`.
fn import_options(place: &DomainPlace) -> String {
    let access = |ceph: &statemachine::storage::CephAccess| {
        format!("--monitor {} --client {} --key-file FILE", ceph.monitors.join(","), ceph.client)
    };
    match place {
        DomainPlace::Cephfs { ceph, file_system, path } => format!("--cephfs {file_system}:{path} {}", access(ceph)),
        DomainPlace::Rbd { ceph, pool, image } => format!("--rbd {pool}/{image} {}", access(ceph)),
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
        let mut table = Table::bare();
        table.field("site", format!("{} ({})", self.name, self.site));
        table.field("restore point", format!("seq {}, at {}", self.seq, moment(self.at)));
        table.field("digest", &self.digest);
        table.field("available", format!("{} to {}", moment(self.oldest), moment(self.newest)));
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

pub(crate) fn standby_detail(vm: &StandbyView) -> String {
    let detail =
        vm.detail.iter().map(|detail| detail.clone() + &vm.job.map(|job| format!(" (job {job})")).unwrap_or_default());
    detail.chain(vm.error.clone()).collect::<Vec<_>>().join("; ")
}

impl Show for List<StandbyView> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["VM", "STATE", "REPOSITORY", "RECOVERY POINT", "RPO", "DETAIL"]);
        for it in &self.items {
            table.row(vec![
                it.name.clone(),
                name(&it.state),
                it.repository.clone(),
                or_dash(it.recovery_point.map(moment)),
                or_dash(it.is_following().then(|| interval(it.rpo_minutes))),
                standby_detail(it),
            ]);
        }
        table.sorted().render()
    }
}

impl Show for List<FailoverPrediction> {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["VM", "LOSES ALL WRITES AFTER", "RESULT"]);
        for FailoverPrediction { standby, host, error } in &self.items {
            let result = match (host, error, standby.recovery_point) {
                (_, Some(why), _) => format!("does not start: {why}"),
                (Some(host), ..) => format!("starts on {host}"),
                (.., Some(_)) => "stays stopped, as it was then".to_owned(),
                (.., None) => "stays stopped, with the data that it last had on this site".to_owned(),
            };
            let update = standby.job.map(|job| format!("; job {job}, which applies a newer backup, is canceled"));
            let point = or_dash(standby.recovery_point.map(moment));
            table.row(vec![standby.name.clone(), point, result + &update.unwrap_or_default()]);
        }
        table.sorted().render()
    }
}

impl Show for BackupDirectory {
    fn table(&self) -> String {
        let mut table = Table::with_header(&["NAME", "TYPE", "SIZE", "MODIFIED"]);
        for it in self.entries.iter().flatten() {
            let size = or_dash((it.kind == "file").then(|| format_size(it.size_bytes)));
            table.row(vec![it.name.clone(), it.kind.clone(), size, moment(it.modified)]);
        }
        table.render()
    }
}
