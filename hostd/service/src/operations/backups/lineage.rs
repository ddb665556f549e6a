//! Which backups are part of a VM's real history, according to the failover claims and the recovery points of unplanned
//! failovers.

use std::collections::{BTreeMap, BTreeSet};

use backup_protocol::LedgerEntry;
use hostd_api::backup::BackupView;
use hostd_api::time;
use statemachine::backup::{ClaimFile, FailoverPoint, ObservedClaims};
use statemachine::{State, VmId};

const NO_CLAIM: u64 = 0;
const FIRST_CLAIM: u64 = 1;
/// Claims count up by one, except that an unplanned failover takes the time in milliseconds. A larger step is one of those.
const UNPLANNED_FAILOVER_CLAIM_GAP: u64 = 1000;
/// For a failover without a recorded point: the clocks of two sites cannot order times that are this close.
const CLOCK_TOLERANCE_MS: u64 = 5 * 60_000;

/// The failover points of a VM, and all its backups, including the removed ones.
pub(super) struct FailoverRecords {
    vm: String,
    pub points: BTreeSet<FailoverPoint>,
    backups: Vec<LedgerEntry>,
}

impl FailoverRecords {
    /// The point of this site's failover may not have reached the repository.
    pub(crate) fn from_state(state: &State, vm: VmId) -> FailoverRecords {
        let points = state.unplanned_failovers.get(&vm).map(|it| it.point.clone()).into_iter().collect();
        FailoverRecords { vm: vm.to_string(), points, backups: Vec::new() }
    }

    pub(crate) fn add_backups(&mut self, ledger: &[LedgerEntry]) {
        self.backups.extend(ledger.iter().filter(|it| it.info.label.vm_id == self.vm).cloned());
    }

    fn backup_of(&self, point: &FailoverPoint) -> Option<&LedgerEntry> {
        self.backups.iter().find(|it| it.info.id == point.backup || it.original_id() == point.backup)
    }
}

fn order_across_histories(entry: &LedgerEntry) -> (u64, Option<u32>) {
    (entry.sort_time_ms(), entry.provenance.as_ref().map(|it| it.generation))
}

/// An unplanned failover whose recovery point is known.
struct Failover {
    /// The claim under which the recovery point was made.
    backup_claim: u64,
    /// The positions of the backups that the same site made after it.
    later_backups: BTreeSet<usize>,
}

/// Which sites have run a VM.
#[derive(Default)]
pub(super) struct PrimarySiteHistory {
    /// The site of each known claim, by its number.
    site_by_claim: BTreeMap<u64, String>,
    /// By the number of their claims.
    failovers: BTreeMap<u64, Failover>,
    /// The site that runs the VM without replication, and so makes valid backups without a claim.
    unreplicated_site: Option<String>,
    /// Whether the replication was ever ended.
    was_replication_ended: bool,
}

/// The numbers are positions in the list of backups.
pub(super) enum BackupChoice {
    Backup(usize),
    NeedsClaimOf(usize),
    Ambiguous,
}

enum LineageStatus {
    Current,
    Diverged,
    /// Only the clocks could show whether it precedes the failover with this claim.
    Undecided(u64),
}

impl PrimarySiteHistory {
    pub(crate) fn from_claims(state: &State, vm: VmId, mut files: BTreeSet<ClaimFile>) -> PrimarySiteHistory {
        // The claim of an unplanned failover may not have reached the repository.
        files.extend(state.replicas.get(&vm).map(|it| ClaimFile::Claim(vm, it.claim.clone())));
        let ended_claim =
            ObservedClaims::from_files(&files).remove(&vm).filter(|it| it.has_ended).and_then(|it| it.highest);
        let local_site = (state.vms.contains(&vm) && !state.replicas.contains(&vm)).then(|| state.site_id());
        let was_replication_ended = files.iter().any(|file| matches!(file, ClaimFile::End { .. }));
        let claims = files.into_iter().filter_map(|file| match file {
            ClaimFile::Claim(_, claim) => Some((claim.number, claim.site.to_string())),
            _ => None,
        });
        PrimarySiteHistory {
            site_by_claim: claims.collect(),
            failovers: BTreeMap::new(),
            unreplicated_site: local_site.or(ended_claim.map(|it| it.site)).map(|it| it.to_string()),
            was_replication_ended,
        }
    }

    pub(crate) fn add_failovers(&mut self, records: &FailoverRecords, backups: &[&LedgerEntry]) {
        for point in &records.points {
            self.site_by_claim.insert(point.claim_number, point.site.to_string());
            let Some(base) = records.backup_of(point) else { continue };
            let is_later = |it: &LedgerEntry| match (it.log_position(), base.log_position()) {
                _ if it.info.label.site != base.info.label.site => false,
                (Some((history, seq)), Some((base_history, base_seq))) if history == base_history => seq > base_seq,
                _ => order_across_histories(it) > order_across_histories(base),
            };
            let later_backups = (0..backups.len()).filter(|position| is_later(backups[*position])).collect();
            self.failovers
                .insert(point.claim_number, Failover { backup_claim: point.backup_claim_number, later_backups });
        }
    }

    /// Whether an unplanned failover follows all `backups`, and its recovery point is unknown.
    pub(crate) fn lacks_failover_record(&self, records: &FailoverRecords, backups: &[&LedgerEntry]) -> bool {
        let last_claim = backups
            .iter()
            .filter_map(|it| it.provenance.as_ref())
            .map(|it| it.failover_claim)
            .max()
            .unwrap_or(NO_CLAIM);
        let recorded_claims = records.points.iter().map(|it| it.claim_number).filter(|claim| *claim > last_claim);
        recorded_claims
            .chain(self.unplanned_failover_after(last_claim))
            .any(|claim| !self.failovers.contains_key(&claim))
    }

    fn unplanned_failover_after(&self, claim: u64) -> Option<u64> {
        self.site_by_claim.range(claim.saturating_add(UNPLANNED_FAILOVER_CLAIM_GAP)..).next().map(|(number, _)| *number)
    }

    /// The claim of each backup that has a provenance, by position. A backup from before or after the replication has
    /// none, and gets the adjacent claim of its site where that is certain, so that no clock has to order it.
    pub(crate) fn recorded_claims(&self, backups: &[&LedgerEntry]) -> BTreeMap<usize, u64> {
        let claim_of = |entry: &LedgerEntry| match entry.provenance.as_ref()?.failover_claim {
            NO_CLAIM => Some(self.implied_claim(&entry.info.label.site).unwrap_or(NO_CLAIM)),
            claim => Some(claim),
        };
        backups.iter().enumerate().filter_map(|(position, entry)| Some((position, claim_of(entry)?))).collect()
    }

    fn implied_claim(&self, site: &String) -> Option<u64> {
        let (first_holder, (last_claim, last_holder)) =
            (self.site_by_claim.get(&FIRST_CLAIM)?, self.site_by_claim.last_key_value()?);
        match &self.unreplicated_site {
            None => (first_holder == site && !self.was_replication_ended).then_some(FIRST_CLAIM),
            Some(running_site) => {
                (running_site == site && last_holder == site && first_holder != site).then_some(*last_claim)
            }
        }
    }

    /// Whether a backup without a claim is of a VM that could run there. No schedule selects a standby.
    fn is_from_primary(&self, backup: &BackupView) -> bool {
        backup.schedule.is_some() || self.unreplicated_site.as_ref() == Some(&backup.site)
    }

    fn lineage_status(&self, claim: u64, position: usize, backup: &BackupView) -> LineageStatus {
        let mut later_failovers = self.failovers.range(claim.saturating_add(1)..).map(|(_, it)| it);
        if later_failovers.any(|it| claim > it.backup_claim.max(FIRST_CLAIM) || it.later_backups.contains(&position)) {
            return LineageStatus::Diverged;
        }
        match self.unplanned_failover_after(claim).filter(|number| !self.failovers.contains_key(number)) {
            None => LineageStatus::Current,
            Some(at_ms) if backup.at < time::of_ms(at_ms.saturating_sub(CLOCK_TOLERANCE_MS)) => LineageStatus::Current,
            Some(at_ms) if backup.at > time::of_ms(at_ms.saturating_add(CLOCK_TOLERANCE_MS)) => LineageStatus::Diverged,
            Some(number) => LineageStatus::Undecided(number),
        }
    }

    /// `backups` are oldest first. `made_under` has the claim numbers in the manifests that were read, by position. That
    /// number is 0 both for a standby and for a VM that is not replicated.
    pub(crate) fn choose_newest_backup(
        &self,
        backups: &[BackupView],
        claim_by_position: &BTreeMap<usize, u64>,
    ) -> BackupChoice {
        let mut holders: BTreeSet<&String> = self.site_by_claim.values().collect();
        // Without the first claim, any site may have run the VM.
        let may_have_run =
            |it: &&BackupView| !self.site_by_claim.contains_key(&FIRST_CLAIM) || self.is_from_primary(it);
        holders.extend(backups.iter().filter(may_have_run).map(|it| &it.site));
        if holders.len() == 1 {
            return backups
                .iter()
                .rposition(|it| holders.contains(&it.site))
                .map_or(BackupChoice::Ambiguous, BackupChoice::Backup);
        }
        // The highest claim with its last backup, and the last backup from before the replication.
        let (mut best, mut initial_backup, mut finished_sites) = (None::<(u64, usize)>, None, BTreeSet::new());
        // Only a backup under this claim or a later one makes the undecided ones irrelevant.
        let mut needed_claim = NO_CLAIM;
        for (position, backup) in backups.iter().enumerate().rev() {
            if finished_sites.contains(&backup.site) {
                continue;
            }
            let Some(&claim) = claim_by_position.get(&position) else { return BackupChoice::NeedsClaimOf(position) };
            let is_primary = self.is_from_primary(backup);
            match (claim, self.lineage_status(claim, position, backup)) {
                (NO_CLAIM, _) if is_primary && best.is_none() && needed_claim == NO_CLAIM => {
                    return BackupChoice::Backup(
                        initial_backup.filter(|it: &usize| backups[*it].site == backup.site).unwrap_or(position),
                    );
                }
                (NO_CLAIM, _) if self.site_by_claim.is_empty() && !is_primary => return BackupChoice::Ambiguous,
                (NO_CLAIM, _) if best.is_some() => finished_sites.extend([&backup.site]),
                (_, LineageStatus::Diverged) => {}
                (NO_CLAIM, _) => {
                    initial_backup = initial_backup
                        .or((self.site_by_claim.get(&FIRST_CLAIM) == Some(&backup.site)).then_some(position))
                }
                (_, LineageStatus::Undecided(number)) => needed_claim = needed_claim.max(number),
                (_, LineageStatus::Current) => {
                    best = best.max(Some((claim, position)));
                    finished_sites.insert(&backup.site);
                }
            }
        }
        let chosen =
            best.or(initial_backup.map(|position| (NO_CLAIM, position))).filter(|(claim, _)| *claim >= needed_claim);
        chosen.map_or(BackupChoice::Ambiguous, |(_, position)| BackupChoice::Backup(position))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use statemachine::SiteId;

    use super::*;

    const MINUTE: u64 = 60_000;
    /// The time of an unplanned failover, and so the number of its claim.
    const T: u64 = 1000 * MINUTE;
    const FORCED: &[(u64, &str)] = &[(1, "a"), (T, "b")];
    const PLANNED: &[(u64, &str)] = &[(1, "a"), (2, "b")];

    fn ownership(site_by_claim: &[(u64, &str)], unreplicated_on: Option<&str>) -> PrimarySiteHistory {
        let site_by_claim = site_by_claim.iter().map(|&(number, site)| (number, site.to_owned())).collect();
        PrimarySiteHistory {
            site_by_claim,
            unreplicated_site: unreplicated_on.map(str::to_owned),
            ..PrimarySiteHistory::default()
        }
    }

    /// Each backup is a site, a claim and a time.
    fn position_in(
        ownership: &PrimarySiteHistory,
        backups: &[(&str, u64, u64)],
        made_under: &BTreeMap<usize, u64>,
    ) -> Option<usize> {
        let view = |&(site, _, at_ms): &(&str, u64, u64)| BackupView {
            id: String::new(),
            repository: String::new(),
            vm: String::new(),
            vm_id: String::new(),
            site: site.to_owned(),
            at: time::of_ms(at_ms),
            consistency: String::new(),
            schedule: None,
            size_bytes: 0,
            added_bytes: 0,
            damaged: false,
        };
        match ownership.choose_newest_backup(&backups.iter().map(view).collect::<Vec<_>>(), made_under) {
            BackupChoice::Backup(position) => Some(position),
            _ => None,
        }
    }

    /// For backups without a provenance.
    fn chosen(claims: &[(u64, &str)], unreplicated_on: Option<&str>, backups: &[(&str, u64, u64)]) -> Option<usize> {
        position_in(&ownership(claims, unreplicated_on), backups, &backups.iter().map(|it| it.1).enumerate().collect())
    }

    /// The id and the seq of a backup are `seq`.
    fn entry(seq: usize, (site, claim, at_ms): (&str, u64, u64)) -> LedgerEntry {
        let label = json!({"site": site, "vm_id": "", "vm_name": "", "at_ms": at_ms, "consistency": ""});
        let info = json!({"id": seq.to_string(), "label": label, "size_bytes": 0, "added_bytes": 0});
        let made = json!({"history": site, "generation": 0, "seq": seq, "claim": claim, "is_standby": false});
        let entry =
            json!({"info": info, "kind": "vm", "provenance": made, "note": "", "holders": [], "presence": "present"});
        serde_json::from_value(entry).unwrap()
    }

    /// For backups with a provenance. `point` is the claim of a failover, and the position of its recovery point.
    fn chosen_by_ledger(
        mut ownership: PrimarySiteHistory,
        point: Option<(u64, usize)>,
        backups: &[(&str, u64, u64)],
    ) -> Option<usize> {
        let entries: Vec<_> = backups.iter().enumerate().map(|(seq, it)| entry(seq, *it)).collect();
        let points = point.map(|(claim_number, position)| FailoverPoint {
            vm: VmId::default(),
            claim_number,
            site: SiteId::default(),
            backup: position.to_string(),
            backup_claim_number: backups[position].1,
        });
        let records =
            FailoverRecords { vm: String::new(), points: points.into_iter().collect(), backups: entries.clone() };
        let entries: Vec<_> = entries.iter().collect();
        ownership.add_failovers(&records, &entries);
        position_in(&ownership, backups, &ownership.recorded_claims(&entries))
    }

    #[test]
    fn the_newest_backup_is_the_last_one_of_the_site_that_ran_the_vm() {
        let later = T + 6 * MINUTE;
        assert_eq!(chosen(&[(1, "a")], None, &[("a", 0, 1), ("b", 0, 2)]), Some(0), "a standby");
        assert_eq!(chosen(PLANNED, None, &[("b", 0, 1), ("a", 1, 2), ("a", 0, 3)]), Some(1), "the handover");
        assert_eq!(chosen(PLANNED, None, &[("b", 2, 1), ("a", 1, 2)]), Some(0), "the clock of b is behind");
        assert_eq!(chosen(PLANNED, Some("b"), &[("b", 2, 1), ("b", 0, 2), ("a", 0, 3)]), Some(1), "disabled");
        assert_eq!(chosen(FORCED, None, &[("b", T, T + 1), ("a", 1, T + 2), ("a", 0, T + 3)]), Some(0), "a has lost");
        assert_eq!(chosen(FORCED, None, &[("a", 1, 1), ("a", 1, later)]), Some(0), "b has no backup");
        assert_eq!(chosen(FORCED, None, &[("a", 0, 1), ("b", 0, 2)]), Some(0), "from before the replication");
        assert_eq!(chosen(FORCED, None, &[("a", 1, later)]), None, "only a stale backup");
        assert_eq!(chosen(&[], None, &[("b", T, T + 1), ("a", 1, T + 2)]), Some(0), "a copy without claim files");
        assert_eq!(chosen(&[], None, &[("a", 1, 1), ("b", 0, 2)]), None, "b may be a standby");
        assert_eq!(chosen(&[], Some("b"), &[("a", 0, 1), ("a", 0, 2)]), Some(1), "imported with its domain");
    }

    #[test]
    fn the_recovery_point_of_a_failover_decides_whatever_the_clocks_were() {
        for start in [0, T - MINUTE, T + 600 * MINUTE] {
            let backups = [("a", 1, start), ("a", 1, start + 1), ("a", 1, start + 2)];
            assert_eq!(chosen_by_ledger(ownership(FORCED, None), Some((T, 1)), &backups), Some(1));
            // With its clock behind an earlier claim, a failover takes a small step.
            assert_eq!(chosen_by_ledger(ownership(&[(1, "a")], None), Some((3, 1)), &backups), Some(1));
        }
    }

    #[test]
    fn without_a_recovery_point_a_backup_close_to_the_failover_is_not_guessed() {
        for at_ms in [T - MINUTE, T + MINUTE] {
            assert_eq!(chosen(FORCED, None, &[("a", 1, 1), ("a", 1, at_ms)]), None);
            assert_eq!(chosen(FORCED, None, &[("a", 1, 1), ("b", T, 2), ("a", 1, at_ms)]), Some(1));
        }
    }

    #[test]
    fn a_backup_from_before_or_after_the_replication_is_ordered_by_the_claims_of_its_site() {
        let after = [("b", 0, 1), ("a", 1, 2)];
        assert_eq!(chosen_by_ledger(ownership(PLANNED, Some("b")), None, &after), Some(0));
        let before = [("a", 0, 1), ("a", 0, 2)];
        assert_eq!(chosen_by_ledger(ownership(FORCED, None), Some((T, 0)), &before), Some(0));
    }
}
