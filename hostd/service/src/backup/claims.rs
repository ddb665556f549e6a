//! Keeps the failover claims of the log and of a repository in step (docs/design/standby.md).

use std::collections::BTreeSet;

use backup_protocol::Operation;
use futures::FutureExt;
use statemachine::VmId;
use statemachine::backup::{ClaimFile, FailoverPoint, ObservedClaims, ReplicaRole};
use statemachine::command::StandbyCommand;

use super::{RepositoryClient, Result, SYNC_INTERVAL, sync_interval};
use crate::background::{Pass, PassResult, Task};

pub(super) fn task(link: &RepositoryClient) -> Task {
    let (name, watched_link) = (link.name.clone(), link.clone());
    let exchange = ClaimExchange { link: link.clone(), verified_claims: BTreeSet::new(), is_cleanup_done: false };
    Task::new("failover-claims", sync_interval(), exchange, |exchange| exchange.pass().boxed())
        .on_change_of(link.member.node().watch_fold(), move |fold| {
            (fold.state.claim_files(&name), fold.state.host_boot_ids(), fold.state.is_paused_after_restore())
        })
        .varying_period(move || {
            let fold = watched_link.member.current_fold();
            let is_waiting =
                fold.state.replicas_in(&watched_link.name).any(|(_, it)| it.role == ReplicaRole::TakingOver);
            if is_waiting { sync_interval().min(SYNC_INTERVAL / 10) } else { sync_interval() }
        })
}

struct ClaimExchange {
    link: RepositoryClient,
    verified_claims: BTreeSet<ClaimFile>,
    is_cleanup_done: bool,
}

impl ClaimExchange {
    async fn pass(&mut self) -> PassResult {
        let (link, fold) = (&self.link, self.link.member.current_fold());
        let has_no_claims = fold.state.claim_files(&link.name).is_empty();
        // After the last replica, one more pass writes the end of its replication.
        if has_no_claims && (self.is_cleanup_done || !fold.state.claim_checks.contains(&link.name)) {
            return Ok(Pass::Done);
        }
        let listing = link.site_files(Operation::SiteList).await;
        let names = listing.clone().unwrap_or_default();
        let observed = record_observed_claims(link, listing, &mut self.verified_claims).await;
        let boots = observed.is_ok().then(|| fold.state.host_boot_ids());
        let result = match observed {
            Ok(present_claims) => publish(link, &names, &present_claims, &mut self.verified_claims).await,
            Err(cause) => Err(cause),
        };
        self.is_cleanup_done = has_no_claims && result.is_ok();
        let recorded_error = fold.state.claim_checks.get(&link.name).and_then(|check| check.error.clone());
        // The first error stays, because a text that varies would add a batch at each attempt.
        let error = result.as_ref().err().map(|cause| recorded_error.unwrap_or_else(|| link.failure_detail(cause)));
        let recorded =
            link.propose_if_changed(StandbyCommand::Checked { repository: link.name.clone(), boots, error }).await;
        result.and(recorded).map(|_| Pass::Done)
    }
}

/// The claims and requests in a repository, for a request of the API.
pub(crate) async fn read(link: &RepositoryClient) -> Result<BTreeSet<ClaimFile>> {
    verify_claim_files(link, link.site_files(Operation::SiteList).await?, &mut BTreeSet::new()).await
}

/// Only a site with the repository's key can write a file that decrypts under its name. Other files are ignored, except
/// for the highest claim of a VM, without which that could run twice.
pub(crate) async fn verify_claim_files(
    link: &RepositoryClient,
    site_files: Vec<String>,
    verified_claims: &mut BTreeSet<ClaimFile>,
) -> Result<BTreeSet<ClaimFile>> {
    let mut files: BTreeSet<_> = site_files.iter().filter_map(|name| ClaimFile::parse(name)).collect();
    let names: Vec<_> = files.difference(verified_claims).map(ToString::to_string).collect();
    if !names.is_empty() {
        let staging = link.create_staging_dir()?;
        let damaged = link.site_files(Operation::SiteRead { directory: staging.path().to_owned(), names }).await?;
        let observed = ObservedClaims::from_files(&files);
        for file in damaged.iter().filter_map(|name| ClaimFile::parse(name)) {
            if matches!(&file, ClaimFile::Claim(vm, claim) if observed.get(vm).is_some_and(|it| it.highest.as_ref() == Some(claim)))
            {
                return Err(format!("site/{file} is damaged; delete it, and the sites that know it write it again"));
            }
            files.remove(&file);
        }
    }
    verified_claims.clone_from(&files);
    Ok(files)
}

/// The authentic failover points of a VM among the `listed` site files.
pub(crate) async fn read_failover_points(
    link: &RepositoryClient,
    site_files: &[String],
    vm: VmId,
) -> Result<Vec<FailoverPoint>> {
    let mut points: Vec<_> =
        site_files.iter().filter_map(|name| FailoverPoint::parse(name)).filter(|it| it.vm == vm).collect();
    if !points.is_empty() {
        let (staging, names) = (link.create_staging_dir()?, points.iter().map(ToString::to_string).collect());
        let damaged = link.site_files(Operation::SiteRead { directory: staging.path().to_owned(), names }).await?;
        points.retain(|it| !damaged.contains(&it.to_string()));
    }
    Ok(points)
}

async fn record_observed_claims(
    link: &RepositoryClient,
    site_files: Result<Vec<String>>,
    verified_claims: &mut BTreeSet<ClaimFile>,
) -> Result<BTreeSet<ClaimFile>> {
    let files = verify_claim_files(link, site_files?, verified_claims).await?;
    let mut observed = ObservedClaims::from_files(&files);
    let vms: Vec<_> = link.member.current_fold().state.replicas_in(&link.name).map(|(vm, _)| vm).collect();
    for vm in vms {
        link.propose_if_changed(StandbyCommand::Observe { vm, claims: observed.remove(&vm).unwrap_or_default() })
            .await?;
    }
    Ok(files)
}

async fn publish(
    link: &RepositoryClient,
    site_files: &[String],
    present_claims: &BTreeSet<ClaimFile>,
    verified_claims: &mut BTreeSet<ClaimFile>,
) -> Result<()> {
    let fold = link.member.current_fold();
    let (missing, withdrawn) = fold.state.claim_files_to_add_and_remove(&link.name, present_claims);
    // A failover point precedes its claim, so that no reader finds the claim alone.
    let points = fold.state.failover_points_in(&link.name).map(ToString::to_string);
    let unlisted = points.filter(|name| site_files.binary_search(name).is_err());
    let names: Vec<_> = unlisted.chain(missing.iter().map(ToString::to_string)).collect();
    let delete: Vec<_> = withdrawn.iter().map(ToString::to_string).collect();
    if names.is_empty() && delete.is_empty() {
        return Ok(());
    }
    verified_claims.extend(missing);
    record_observed_claims(link, link.write_empty_files(names, delete).await, verified_claims).await.map(drop)
}
