//! Finds the backup with the last state of a VM. Its time does not identify it: a standby, a site that has lost the VM
//! in a failover, and a restored copy of this site all make recent backups of stale disks.

use std::collections::{BTreeMap, BTreeSet};

use backup_protocol::{HISTORY_KEY, LedgerEntry, Operation, Response, in_history_order};
use consensus::backup::Catalog;
use hostd_api::backup::{BackupView, NewestBackupQuery};
use hostd_api::problem::Code;
use hostd_api::read::List;
use hostd_api::{Problem, time};
use serde_json::Value;
use statemachine::backup::{ClaimFile, ObservedClaims};
use statemachine::{State, VmId};

use super::owner::VisibleBackups;
use super::{ledger, worker};
use crate::auth::Right;
use crate::backup::{RepositoryLink, claims};
use crate::operations::Reader;
use crate::operations::project_access::OwnerFilter;

/// The claim of a backup without a provenance is in its manifest, and each of those takes a worker process.
const MANIFESTS_MAX: usize = 64;
/// Claims count up by one, except that an unplanned failover takes the time in milliseconds. A larger step is one of those.
const CLAIM_STEP_MAX: u64 = 1000;

pub async fn find(reader: &Reader, query: &NewestBackupQuery) -> Result<List<BackupView>, Problem> {
    let invalid = || Problem::new(Code::BadRequest, "vm_id is not the ID of a VM").action("see `quorate backup list`");
    let vm = VmId(query.vm_id.parse().map_err(|_| invalid())?);
    let fold = reader.host.member.read_linearizable().await?;
    let repositories = match &query.repository {
        Some(name) => vec![name.clone()],
        None => {
            let filter = OwnerFilter::of(reader.caller, &fold.state);
            fold.state
                .repositories
                .iter()
                .map(|(name, _)| name.clone())
                .filter(|it| filter.shows_repository(it))
                .collect()
        }
    };
    let (mut entries, mut files, mut conflicts) = (Vec::new(), BTreeSet::new(), Vec::new());
    // A missing backup counts, so that no restore falls back to an older one silently.
    let is_candidate = |it: &LedgerEntry| {
        it.is_whole_vm()
            && !ledger::is_removed(it)
            && it.info.label.vm_id == vm.to_string()
            && query.before.is_none_or(|before| time::of_ms(it.info.label.at_ms) <= before)
    };
    for repository in &repositories {
        // The selected project of a site admin is the target of the restore, and need not own the backup.
        let visible = VisibleBackups::open(&reader.host, reader.caller, Right::Look, repository).await?;
        let found = visible.ledger().await?.into_iter().filter(|it| is_candidate(it));
        entries.extend(found.map(|entry| (entry, visible.repository.clone())));
        let Response::SiteFiles(names) = worker::call(&visible.access, Operation::SiteList).await? else {
            return Err(worker::unexpected_response());
        };
        conflicts.extend(Catalog::of(&names).conflicts_with(&fold.state));
        files.extend(read_claims(reader, visible.repository, names, vm).await?);
    }
    if entries.is_empty() {
        return Ok(List { applied_seq: fold.head.seq, items: Vec::new() });
    }
    entries.retain(|(entry, _)| entry.provenance.as_ref().is_none_or(|it| !it.is_standby));
    let entries = in_history_order(entries, |(entry, _)| entry);
    let view = |(entry, repository): &(LedgerEntry, String)| ledger::entry_view(&fold.state, repository, entry.clone());
    let backups: Vec<BackupView> = entries.iter().map(|it| view(it).backup).collect();
    let claims =
        entries.iter().enumerate().filter_map(|(position, it)| Some((position, it.0.provenance.as_ref()?.claim)));
    let (ownership, mut made_under) = (Ownership::of(&fold.state, vm, files), claims.collect::<BTreeMap<_, _>>());
    let known_max = made_under.len() + MANIFESTS_MAX;
    let position = loop {
        match ownership.choose(&backups, &made_under) {
            Choice::Backup(position) => break position,
            Choice::NeedsClaimOf(position) if made_under.len() < known_max => {
                let definition = read_definition(reader, &backups[position]).await?;
                made_under.insert(position, definition["replica"]["claim"].as_u64().unwrap_or(0));
            }
            _ => return Err(ambiguous("the failover claims do not show which was made by the site that ran the VM")),
        }
    };
    // An intact copy stands in for a damaged backup.
    let is_intact_twin =
        |it: &usize| entries[*it].0.identity() == entries[position].0.identity() && !backups[*it].damaged;
    let position = (0..=position).rfind(is_intact_twin).unwrap_or(position);
    let chosen = backups[position].clone();
    if chosen.site == fold.state.site_id().to_string() && !chosen.damaged {
        let recorded = match &entries[position].0.provenance {
            Some(provenance) => Some(provenance.history.clone()),
            None => read_definition(reader, &chosen).await?[HISTORY_KEY].as_str().map(str::to_owned),
        };
        // The first history has the id of the site.
        let history = recorded.unwrap_or_else(|| chosen.site.clone());
        if history != chosen.site && fold.state.histories.values().all(|own| own.to_string() != history) {
            return Err(ambiguous(&format!("another restored copy of this site has made backup {:.8}", chosen.id)));
        }
        // The original of a restored site may still run.
        if conflicts.iter().any(|it| it.id.to_string() == history) {
            let why =
                format!("backup {:.8} is from the original site, which kept running after the restore", chosen.id);
            return Err(ambiguous(&why));
        }
    }
    Ok(List { applied_seq: fold.head.seq, items: vec![chosen] })
}

fn ambiguous(why: &str) -> Problem {
    Problem::new(Code::BadRequest, format!("cannot determine the newest backup: {why}"))
        .action("choose one from `quorate backup list` with --backup")
}

async fn read_claims(
    reader: &Reader,
    name: String,
    mut names: Vec<String>,
    id: VmId,
) -> Result<BTreeSet<ClaimFile>, Problem> {
    names.retain(
        |name| matches!(ClaimFile::parse(name), Some(ClaimFile::Claim(vm, _) | ClaimFile::End { vm, .. }) if vm == id),
    );
    let link = RepositoryLink { member: reader.host.member.clone(), storage: reader.host.storage.clone(), name };
    let files = claims::authenticate(&link, names, &mut BTreeSet::new()).await;
    files.map_err(|why| Problem::new(Code::StorageFailed, crate::text::one_line(&why, 2048)))
}

async fn read_definition(reader: &Reader, backup: &BackupView) -> Result<Value, Problem> {
    let (_, access) = worker::open(&reader.host, &backup.repository).await?;
    match worker::call(&access, Operation::Show { backup: backup.id.clone() }).await? {
        Response::Manifest { manifest, .. } => Ok(manifest.definition),
        _ => Err(worker::unexpected_response()),
    }
}

/// Which sites have run a VM.
struct Ownership {
    /// The site of each known claim, by its number.
    claims: BTreeMap<u64, String>,
    /// The site that runs the VM without replication, and so makes valid backups without a claim.
    unreplicated_on: Option<String>,
}

/// The numbers are positions in the list of backups.
enum Choice {
    Backup(usize),
    NeedsClaimOf(usize),
    Ambiguous,
}

impl Ownership {
    fn of(state: &State, vm: VmId, mut files: BTreeSet<ClaimFile>) -> Ownership {
        // The claim of an unplanned failover may not have reached the repository.
        files.extend(state.replicas.get(&vm).map(|it| ClaimFile::Claim(vm, it.claim.clone())));
        let ended = ObservedClaims::of(&files).remove(&vm).filter(|it| it.has_ended).and_then(|it| it.highest);
        let own = (state.vms.contains(&vm) && !state.replicas.contains(&vm)).then(|| state.site_id());
        let claims = files.into_iter().filter_map(|file| match file {
            ClaimFile::Claim(_, claim) => Some((claim.number, claim.site.to_string())),
            _ => None,
        });
        Ownership {
            claims: claims.collect(),
            unreplicated_on: own.or(ended.map(|it| it.site)).map(|it| it.to_string()),
        }
    }

    /// Whether a backup without a claim is of a VM that could run there. No schedule selects a standby.
    fn is_from_primary(&self, backup: &BackupView) -> bool {
        backup.schedule.is_some() || self.unreplicated_on.as_ref() == Some(&backup.site)
    }

    /// Whether an unplanned failover had superseded `claim` when the backup was made.
    fn had_lost(&self, claim: u64, backup: &BackupView) -> bool {
        let failover = self.claims.range(claim.saturating_add(CLAIM_STEP_MAX)..).next();
        failover.is_some_and(|(at_ms, _)| time::of_ms(*at_ms) <= backup.at)
    }

    /// `backups` are oldest first. `made_under` has the claim numbers in the manifests that were read, by position. That
    /// number is 0 both for a standby and for a VM that is not replicated.
    fn choose(&self, backups: &[BackupView], made_under: &BTreeMap<usize, u64>) -> Choice {
        let mut holders: BTreeSet<&String> = self.claims.values().collect();
        // Without the first claim, any site may have run the VM.
        let may_have_run = |it: &&BackupView| !self.claims.contains_key(&1) || self.is_from_primary(it);
        holders.extend(backups.iter().filter(may_have_run).map(|it| &it.site));
        if holders.len() == 1 {
            return backups.iter().rposition(|it| holders.contains(&it.site)).map_or(Choice::Ambiguous, Choice::Backup);
        }
        // The highest claim with its last backup, and the last backup from before the replication.
        let (mut best, mut initial, mut finished) = (None::<(u64, usize)>, None, BTreeSet::new());
        for (position, backup) in backups.iter().enumerate().rev() {
            if finished.contains(&backup.site) {
                continue;
            }
            let Some(&claim) = made_under.get(&position) else { return Choice::NeedsClaimOf(position) };
            let is_primary = self.is_from_primary(backup);
            match claim {
                0 if is_primary && best.is_none() => {
                    return Choice::Backup(
                        initial.filter(|it: &usize| backups[*it].site == backup.site).unwrap_or(position),
                    );
                }
                0 if self.claims.is_empty() && !is_primary => return Choice::Ambiguous,
                0 if best.is_some() => finished.extend([&backup.site]),
                _ if self.had_lost(claim, backup) => {}
                0 => initial = initial.or((self.claims.get(&1) == Some(&backup.site)).then_some(position)),
                _ => {
                    best = best.max(Some((claim, position)));
                    finished.insert(&backup.site);
                }
            }
        }
        best.map(|(_, position)| position).or(initial).map_or(Choice::Ambiguous, Choice::Backup)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The time of an unplanned failover, and so the number of its claim.
    const T: u64 = 1_000_000;

    /// Each backup is a site, a claim and a time.
    fn chosen(claims: &[(u64, &str)], unreplicated_on: Option<&str>, backups: &[(&str, u64, u64)]) -> Option<usize> {
        let claims = claims.iter().map(|&(number, site)| (number, site.to_owned())).collect();
        let ownership = Ownership { claims, unreplicated_on: unreplicated_on.map(str::to_owned) };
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
        let made_under = backups.iter().map(|it| it.1).enumerate().collect();
        match ownership.choose(&backups.iter().map(view).collect::<Vec<_>>(), &made_under) {
            Choice::Backup(position) => Some(position),
            _ => None,
        }
    }

    #[test]
    fn the_newest_backup_is_the_last_one_of_the_site_that_ran_the_vm() {
        let (planned, forced) = (&[(1, "a"), (2, "b")], &[(1, "a"), (T, "b")]);
        assert_eq!(chosen(&[(1, "a")], None, &[("a", 0, 1), ("b", 0, 2)]), Some(0), "a standby");
        assert_eq!(chosen(planned, None, &[("b", 0, 1), ("a", 1, 2), ("a", 0, 3)]), Some(1), "the handover");
        assert_eq!(chosen(planned, None, &[("b", 2, 1), ("a", 1, 2)]), Some(0), "the clock of b is behind");
        assert_eq!(chosen(planned, Some("b"), &[("b", 2, 1), ("b", 0, 2), ("a", 0, 3)]), Some(1), "disabled");
        assert_eq!(chosen(forced, None, &[("b", T, T + 1), ("a", 1, T + 2), ("a", 0, T + 3)]), Some(0), "a has lost");
        assert_eq!(chosen(forced, None, &[("a", 1, 1), ("a", 1, T + 2)]), Some(0), "b has no backup");
        assert_eq!(chosen(forced, None, &[("a", 0, 1), ("b", 0, 2)]), Some(0), "from before the replication");
        assert_eq!(chosen(forced, None, &[("a", 1, T + 2)]), None, "only a stale backup");
        assert_eq!(chosen(&[], None, &[("b", T, T + 1), ("a", 1, T + 2)]), Some(0), "a copy without claim files");
        assert_eq!(chosen(&[], None, &[("a", 1, 1), ("b", 0, 2)]), None, "b may be a standby");
        assert_eq!(chosen(&[], Some("b"), &[("a", 0, 1), ("a", 0, 2)]), Some(1), "imported with its domain");
    }
}
