//! A client that applies row changes ends up with the same rows as a newly connected client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hostd_api::rows::{
    AlarmRow, ClusterRow, HostRow, LocalRowInputs, Message, RowInputs, Rows, SiteRow, StatusChangeTimes, VmRow,
};
use statemachine::batch::EncodedBatch;
use statemachine::view::VmStatus;
use statemachine::{ClusterId, Fold, HostId, VmId};

/// The rows that a client holds.
#[derive(Debug, Default, PartialEq)]
struct Page {
    vms: BTreeMap<VmId, VmRow>,
    hosts: BTreeMap<HostId, HostRow>,
    clusters: BTreeMap<ClusterId, ClusterRow>,
    alarms: Vec<AlarmRow>,
    site: Option<SiteRow>,
}

impl Page {
    fn whole(scene: &RowInputs) -> Page {
        let mut page = Page::default();
        Rows::snapshot_chunks(scene).for_each(|rows| page.take(rows));
        page
    }

    /// Applies changes as the portal does.
    fn take(&mut self, rows: Rows) {
        // Round-trip through JSON, as for a browser.
        let rows: Rows = serde_json::from_str(&serde_json::to_string(&rows).unwrap()).unwrap();
        self.vms.extend(rows.vms.into_iter().map(|row| (row.id, row)));
        self.hosts.extend(rows.hosts.into_iter().map(|row| (row.id, row)));
        self.clusters.extend(rows.clusters.into_iter().map(|row| (row.id, row)));
        rows.gone.vms.iter().for_each(|id| drop(self.vms.remove(id)));
        rows.gone.hosts.iter().for_each(|id| drop(self.hosts.remove(id)));
        rows.gone.clusters.iter().for_each(|id| drop(self.clusters.remove(id)));
        self.alarms = rows.alarms.unwrap_or(std::mem::take(&mut self.alarms));
        self.site = rows.site.or(self.site.take());
    }
}

/// A number that differs from one batch to the next, for the choices that the log does not make.
fn variation(fold: &Fold) -> u16 {
    crc32c::crc32c(&fold.head.seq.0.to_le_bytes()) as u16
}

/// The serving host's local knowledge, which sometimes changes with a batch.
fn beside(fold: &Fold, before: &Arc<LocalRowInputs>) -> Arc<LocalRowInputs> {
    let choice = variation(fold);
    if !choice.is_multiple_of(5) {
        return before.clone();
    }
    let message = |number: u16| Message::new("test", [("number", number.to_string())], "a test");
    let hosts: Vec<HostId> = fold.state.hosts.iter().map(|(id, _)| *id).collect();
    let vms: Vec<VmId> = fold.state.vms.iter().map(|(id, _)| *id).collect();
    let some = usize::from(choice % 4);
    Arc::new(LocalRowInputs {
        leader: hosts.get(some).copied(),
        can_write: choice.is_multiple_of(2),
        voters: hosts.iter().copied().skip(some).take(3).collect(),
        alarms: (0..choice % 3).map(|id| AlarmRow { id: id.to_string(), message: message(id) }).collect(),
        vm_notices: vms.into_iter().skip(some).step_by(2).map(|vm| (vm, message(choice % 2))).collect(),
        host_notices: hosts.into_iter().skip(some).map(|host| (host, message(choice % 2))).collect(),
        status_change_times: StatusChangeTimes::default(),
    })
}

/// Applies the log, and follows the rows after each `gather` batches. Returns the statuses that VMs were seen in.
fn follow(log: &[EncodedBatch], gather: usize) -> BTreeSet<String> {
    let mut fold = Fold::default();
    let mut scene = RowInputs::default();
    let mut page = Page::whole(&scene);
    let mut seen = BTreeSet::new();
    for together in log.chunks(gather) {
        let mut now = scene.local.clone();
        for batch in together {
            fold.apply_encoded(batch).unwrap();
            now = beside(&fold, &now);
        }
        let mut status_change_times = scene.local.status_change_times.clone();
        status_change_times.advance(&scene.fold, &fold);
        if variation(&fold).is_multiple_of(3) {
            let passed =
                status_change_times.seqs_without_time(&fold.state).into_iter().filter(|seq| seq.0.is_multiple_of(2));
            status_change_times.fill_missing(&fold.state, &passed.map(|seq| (seq, seq.0)).collect());
        }
        let beside = Arc::new(LocalRowInputs { status_change_times, ..LocalRowInputs::clone(&now) });
        let after = RowInputs { fold: Arc::new(fold.clone()), local: beside };
        let whole = Page::whole(&after);
        if let Some(rows) = Rows::diff(&scene, &after) {
            assert_eq!(rows.seq, fold.head.seq);
            let before = Page::whole(&scene);
            let is_news = rows.vms.iter().all(|row| before.vms.get(&row.id) != Some(row));
            assert!(is_news, "an unchanged row was sent");
            page.take(rows);
        }
        assert_eq!(page, whole);
        seen.extend(whole.vms.values().map(|row| row.status.to_string()));
        scene = after;
    }
    seen
}

#[test]
fn changes_applied_one_after_the_other_give_the_rows_of_a_new_reader() {
    let mut seen = BTreeSet::new();
    for seed in 1..=50 {
        let gather = 1 + seed as usize % 5;
        println!("seed {seed}");
        seen.extend(follow(&jepsen_model::random_log(seed, 400).unwrap(), gather));
        if seed >= 5 && seen.contains(&VmStatus::Unknown.to_string()) {
            return;
        }
    }
    panic!("no script lost a host with its guests; the VMs were only {seen:?}");
}
