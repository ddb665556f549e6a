//! Sends this host's pending reports to the log, one at a time. Level-triggered: a lost report becomes pending again,
//! and a committed one is suppressed until the applied state includes it.

use std::collections::BTreeMap;
use std::sync::Arc;

use consensus::decider::ProposeError;
use statemachine::command::{Actor, Command, HostFacts, ReportId, Request};
use statemachine::fold::Fold;
use statemachine::ids::{BootId, Epoch, HostId, Seq, VmId};
use statemachine::state::{HostMachine, HostProcessor, Liveness};

use super::plan::{GuestExit, GuestReport, GuestReportKind};
use crate::cluster::Cluster;
use crate::lease::clock::Boottime;

const MAX_RETRY_DOUBLINGS: u32 = 6;

const RETRY_MIN_MS: u64 = 200;
const RETRY_MAX_MS: u64 = 5_000;

/// The subject of a report. At most one report per subject is in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReportSubject {
    Host,
    Cpu,
    Machine,
    Load,
    Guest(VmId, GuestReportKind),
}

/// A pending report about a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingReport {
    pub vm: VmId,
    pub epoch: Epoch,
    pub report: GuestReport,
}

impl PendingReport {
    fn command(&self, report: ReportId) -> Command {
        let PendingReport { vm, epoch, report: ref guest_report } = *self;
        match guest_report.clone() {
            GuestReport::Exited(GuestExit { reason, detail }) => {
                Command::ReportVmExited { report, vm, epoch, reason, detail }
            }
            GuestReport::Status(status) => Command::ReportVmStatus { report, vm, epoch, status },
            GuestReport::MigrationFailed(migration, detail) => {
                Command::ReportMigrationFailed { report, vm, migration, detail }
            }
            GuestReport::MigrationLoaded(migration) => Command::ReportMigrationLoaded { report, vm, migration },
            GuestReport::MigrationProgress(migration, progress) => {
                Command::ReportMigrationProgress { report, vm, migration, progress }
            }
            GuestReport::SuspensionFailed(suspension, detail) => {
                Command::ReportSuspensionFailed { report, vm, suspension, detail }
            }
            GuestReport::Suspended(suspension, bytes) => Command::ReportVmSuspended { report, vm, suspension, bytes },
            GuestReport::Device(device, device_report) => {
                Command::ReportVmDevice { report, vm, epoch, device, device_report }
            }
            GuestReport::DiskFault(fault) => Command::ReportVmDiskFault { report, vm, epoch, fault },
            GuestReport::Facts(facts) => Command::ReportVmGuest { report, vm, epoch, facts },
            GuestReport::ReleaseClass(release) => Command::ReportVmReleaseClass { report, vm, epoch, release },
            GuestReport::ShutdownTimeout { desired_at, timeout_ms } => {
                Command::ReportVmShutdownTimeout { report, vm, epoch, desired_at, timeout_ms }
            }
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Backoff {
    /// After a commit: wait until the applied state has reached this seq.
    awaited_seq: Option<Seq>,
    /// After a failure: wait until this time.
    until: Boottime,
    failures: u32,
}

/// Decides which report may be sent next.
#[derive(Debug)]
pub struct ReportScheduler {
    host: HostId,
    boot: BootId,
    backoffs: BTreeMap<ReportSubject, Backoff>,
    in_flight: Option<ReportSubject>,
    counter: u64,
    /// This host's CPU capabilities, once queried.
    pub cpu: Option<HostProcessor>,
    /// This host's inventory, once collected.
    pub machine: Option<HostMachine>,
    /// Whether the host is under sustained CPU load, once known.
    pub is_busy: Option<bool>,
}

/// The result of a report.
#[derive(Debug, Clone, PartialEq)]
pub enum ReportResult {
    Accepted(Seq),
    Failed(String),
}

impl ReportScheduler {
    pub fn new(host: HostId, boot: BootId) -> ReportScheduler {
        ReportScheduler {
            host,
            boot,
            backoffs: BTreeMap::new(),
            in_flight: None,
            counter: 0,
            cpu: None,
            machine: None,
            is_busy: None,
        }
    }

    /// The next pending report, unless one is in flight. The host's facts go first, because until then the log treats
    /// this boot's reports as those of another boot.
    pub fn next(
        &mut self,
        facts: &HostFacts,
        fold: &Fold,
        pending: &[PendingReport],
        now: Boottime,
    ) -> Option<(ReportSubject, Request)> {
        if self.in_flight.is_some() {
            return None;
        }
        self.backoffs.retain(|_, backoff| {
            backoff.awaited_seq.is_some_and(|seq| fold.head.seq < seq) || backoff.until > now || backoff.failures > 0
        });
        let stored_host = fold.state.hosts.get(&self.host)?;
        let is_host_report_due = stored_host.facts != *facts || stored_host.liveness == Liveness::New;
        if is_host_report_due {
            let facts = facts.clone();
            return self.begin_request(ReportSubject::Host, fold, now, |report| Command::ReportHost { report, facts });
        }
        if let Some(processor) = self.cpu.clone().filter(|local| fold.state.processors.get(&self.host) != Some(local)) {
            let result =
                self.begin_request(ReportSubject::Cpu, fold, now, |report| Command::ReportCpu { report, processor });
            if result.is_some() {
                return result;
            }
        }
        if let Some(machine) =
            self.machine.as_ref().filter(|local| fold.state.host_inventories.get(&self.host) != Some(local))
        {
            let machine = Box::new(machine.clone());
            let result = self
                .begin_request(ReportSubject::Machine, fold, now, |report| Command::ReportMachine { report, machine });
            if result.is_some() {
                return result;
            }
        }
        if let Some(busy) = self.is_busy.filter(|busy| fold.state.busy_hosts.contains(&self.host) != *busy) {
            let result =
                self.begin_request(ReportSubject::Load, fold, now, |report| Command::ReportLoad { report, busy });
            if result.is_some() {
                return result;
            }
        }
        let mut pending: Vec<&PendingReport> = pending.iter().collect();
        pending.sort_by_key(|pending| pending.report.kind());
        pending.into_iter().find_map(|pending| {
            let subject = ReportSubject::Guest(pending.vm, pending.report.kind());
            self.begin_request(subject, fold, now, |report| pending.command(report))
        })
    }

    fn begin_request(
        &mut self,
        subject: ReportSubject,
        fold: &Fold,
        now: Boottime,
        command: impl FnOnce(ReportId) -> Command,
    ) -> Option<(ReportSubject, Request)> {
        let is_backing_off =
            |backoff: &Backoff| backoff.until > now || backoff.awaited_seq.is_some_and(|seq| fold.head.seq < seq);
        if self.backoffs.get(&subject).is_some_and(is_backing_off) {
            return None;
        }
        self.in_flight = Some(subject);
        // Derived from the boot clock, so it increases within a boot even across restarts of hostd.
        self.counter = now.as_ns().max(self.counter + 1);
        let report = ReportId { host: self.host, boot: self.boot, counter: self.counter };
        let command = command(report);
        Some((subject, Request { actor: Actor::Host(self.host), origin: self.host, idempotency: None, command }))
    }

    pub fn record_result(&mut self, subject: ReportSubject, result: &ReportResult, now: Boottime) {
        self.in_flight = None;
        match result {
            ReportResult::Accepted(seq) => {
                self.backoffs.insert(subject, Backoff { awaited_seq: Some(*seq), until: now, failures: 0 });
            }
            ReportResult::Failed(_) => {
                let failures = self.backoffs.get(&subject).map_or(0, |backoff| backoff.failures).saturating_add(1);
                let wait_ms = (RETRY_MIN_MS << failures.min(MAX_RETRY_DOUBLINGS)).min(RETRY_MAX_MS);
                self.backoffs.insert(subject, Backoff { awaited_seq: None, until: now.plus_ms(wait_ms), failures });
            }
        }
    }
}

/// Proposes a report.
pub async fn propose(cluster: Arc<dyn Cluster>, request: Request) -> ReportResult {
    match cluster.propose(request).await {
        Ok(response) => ReportResult::Accepted(response.seq),
        Err(error @ (ProposeError::Rejected(_) | ProposeError::Retry { .. } | ProposeError::Busy { .. }))
        | Err(error @ (ProposeError::NoLeader | ProposeError::NotLeader { .. })) => {
            ReportResult::Failed(error.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_site::{Site, boot, facts, spec};
    use statemachine::state::{CpuModel, GuestStatus, ReleaseClass};

    #[test]
    fn the_host_report_goes_first_and_only_one_is_in_flight() {
        let site = Site::with_hosts(1);
        let host = site.hosts[0];
        let vm = site.define("web", spec(ReleaseClass::Operator));
        let epoch = site.start(vm, host);
        let owed = [PendingReport { vm, epoch, report: GuestReport::Status(GuestStatus::Up) }];
        let now = Boottime::from_ms(1);
        let mut reports = ReportScheduler::new(host, boot(9));
        let (subject, request) = reports.next(&facts(boot(9)), &site.current_fold(), &owed, now).unwrap();
        assert_eq!(subject, ReportSubject::Host);
        assert_eq!(reports.next(&facts(boot(9)), &site.current_fold(), &owed, now), None, "one is in flight");
        let before = site.current_fold();
        let seq = site.request(&request).unwrap().seq;
        reports.record_result(subject, &ReportResult::Accepted(seq), now);
        assert_eq!(reports.next(&facts(boot(9)), &before, &owed, now), None, "waits until the host report is applied");
        let mut reports = ReportScheduler::new(host, boot(1));
        let site = Site::with_hosts(1);
        let vm = site.define("web", spec(ReleaseClass::Operator));
        let epoch = site.start(vm, host);
        let owed = [PendingReport { vm, epoch, report: GuestReport::Status(GuestStatus::Up) }];
        let (subject, request) = reports.next(&facts(boot(1)), &site.current_fold(), &owed, now).unwrap();
        assert_eq!(subject, ReportSubject::Guest(vm, GuestReportKind::Status));
        site.request(&request).unwrap();
    }

    #[test]
    fn cpu_capabilities_are_reported_once() {
        let site = Site::with_hosts(1);
        let processor = HostProcessor {
            vendor: "GenuineIntel".to_owned(),
            model_name: "a CPU".to_owned(),
            models: vec![CpuModel::V2],
            fingerprint: "1".to_owned(),
            tsc_khz: 2_000_000,
            scales_tsc: false,
        };
        let now = Boottime::from_ms(1);
        let mut reports = ReportScheduler::new(site.hosts[0], boot(1));
        assert_eq!(reports.next(&facts(boot(1)), &site.current_fold(), &[], now), None);
        reports.cpu = Some(processor);
        let (subject, request) = reports.next(&facts(boot(1)), &site.current_fold(), &[], now).unwrap();
        assert_eq!(subject, ReportSubject::Cpu);
        let seq = site.request(&request).unwrap().seq;
        reports.record_result(subject, &ReportResult::Accepted(seq), now);
        assert_eq!(reports.next(&facts(boot(1)), &site.current_fold(), &[], now), None);
    }

    #[test]
    fn a_failed_report_backs_off_without_blocking_others() {
        let site = Site::with_hosts(1);
        let host = site.hosts[0];
        let status = |name| {
            let vm = site.define(name, spec(ReleaseClass::Operator));
            PendingReport { vm, epoch: site.start(vm, host), report: GuestReport::Status(GuestStatus::Up) }
        };
        let owed = [status("a"), status("b")];
        let now = Boottime::from_ms(1);
        let mut reports = ReportScheduler::new(host, boot(1));
        let (first, _) = reports.next(&facts(boot(1)), &site.current_fold(), &owed, now).unwrap();
        reports.record_result(first, &ReportResult::Failed("no leader".to_owned()), now);
        let (second, _) = reports.next(&facts(boot(1)), &site.current_fold(), &owed, now).unwrap();
        assert_ne!(first, second);
        reports.record_result(second, &ReportResult::Failed("no leader".to_owned()), now);
        assert_eq!(reports.next(&facts(boot(1)), &site.current_fold(), &owed, now), None);
        assert!(reports.next(&facts(boot(1)), &site.current_fold(), &owed, now.plus_ms(RETRY_MAX_MS)).is_some());
    }
}
