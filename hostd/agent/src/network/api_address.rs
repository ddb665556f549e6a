//! Holds the site's API address while the log assigns it to this host (docs/design/inbound.md).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use overlay::SiteAddress;
use statemachine::command::{Actor, ApiReport, InboundCommand};
use statemachine::network::{ApiAddress, ApiPhase};
use statemachine::{Fold, Seq};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::DropGuard;

use super::networks::{blocking, lease_end};
use crate::lease::record::ConfirmedGrant;
use crate::member::Member;
use crate::text;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

struct ApiAddressHolder<F> {
    member: Arc<Member>,
    grant: watch::Receiver<Option<ConfirmedGrant>>,
    /// How much longer a lease lasts than the address.
    lease_excess: Duration,
    listen: F,
    listener: Option<(SocketAddr, DropGuard)>,
    address: SiteAddress,
    /// Whether the kernel may have an API address, also from an earlier process.
    may_hold_address: bool,
    /// The current assignment, and since when this process knows it.
    assignment: (Seq, Instant),
    /// The end of the address by the last grant that this host has applied the log for.
    hold_until: Option<Instant>,
}

/// Never returns. `listen` serves the API on an address until its result is dropped.
pub async fn hold_api_address(
    member: Arc<Member>,
    grant: watch::Receiver<Option<ConfirmedGrant>>,
    lease: Duration,
    listen: impl FnMut(SocketAddr) -> Result<DropGuard, String>,
) {
    let (mut fold, host) = (member.node().watch_fold(), member.local_host_id());
    let (lease_excess, assignment) = (lease.saturating_sub(ApiAddress::LIFETIME), (Seq::ZERO, Instant::now()));
    let (address, may_hold_address) = (SiteAddress::default(), false);
    let mut holder = ApiAddressHolder {
        member,
        grant,
        lease_excess,
        listen,
        listener: None,
        address,
        may_hold_address,
        assignment,
        hold_until: None,
    };
    let mut proposal: Option<JoinHandle<()>> = None;
    loop {
        if !holder.may_hold_address && fold.wait_for(|fold| fold.state.api_address().is_some()).await.is_err() {
            return std::future::pending().await;
        }
        let current_fold = fold.borrow_and_update().clone();
        // A proposal can hang without a quorum, and must not delay the renewal.
        if let Some(report) = holder.step(&current_fold).await
            && proposal.as_ref().is_none_or(JoinHandle::is_finished)
        {
            let (member, command) =
                (holder.member.clone(), InboundCommand::ApiReport { host, since: holder.assignment.0, report });
            proposal = Some(tokio::spawn(async move {
                let proposed = member.propose(Actor::Host(host), None, command.into());
                if let Some(Err(problem)) = member.cancel_token().run_until_cancelled(proposed).await {
                    tracing::debug!("cannot report the status of the API address: {}", problem.detail);
                }
            }));
        }
        drop(current_fold);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl<F: FnMut(SocketAddr) -> Result<DropGuard, String>> ApiAddressHolder<F> {
    /// Returns the report that the log lacks.
    async fn step(&mut self, fold: &Fold) -> Option<ApiReport> {
        let (local_host, api) = (self.member.local_host_id(), fold.state.api_address());
        if let Some(api) = api.filter(|api| api.since != self.assignment.0) {
            (self.assignment, self.may_hold_address) = ((api.since, Instant::now()), true);
        }
        let hold_until = lease_end(&self.grant, fold).and_then(|hold_until| hold_until.checked_sub(self.lease_excess));
        self.hold_until = hold_until.or(self.hold_until);
        // After a restart, the state can be older than an address that this host rightly has.
        let hold_until = self.hold_until?;
        let Some(api) = api.filter(|api| api.may_be_held_by(local_host, self.assignment.1.elapsed())) else {
            let is_former_holder = api.is_some_and(|api| api.phase == ApiPhase::Waiting { former: Some(local_host) });
            return (self.release().await && is_former_holder).then_some(ApiReport::Released);
        };
        match (self.hold(api, hold_until).await, &api.phase) {
            (Ok(false), _) | (Ok(true), ApiPhase::Active) => None,
            (Ok(true), _) => Some(ApiReport::Active),
            (Err(reason), phase) => Some(text::detail(&reason))
                .filter(|reason| *phase != ApiPhase::Failed(reason.clone()))
                .map(ApiReport::Failed),
        }
    }

    async fn hold(&mut self, api: &ApiAddress, hold_until: Instant) -> Result<bool, String> {
        if self.listener.as_ref().is_none_or(|(address, _)| *address != api.address) {
            self.listener = None;
            self.listener = Some((api.address, (self.listen)(api.address)?));
        }
        let (ip, is_handed_over) = (api.address.ip(), api.is_handed_over());
        self.may_hold_address = true;
        self.with_address(move |address| address.claim_or_renew(ip, hold_until, is_handed_over))
            .await
            .map_err(|error| error.to_string())
    }

    /// Returns whether the address is gone. It outlasts the listener by one step, in which connections can close.
    async fn release(&mut self) -> bool {
        if self.listener.take().is_none() && self.may_hold_address {
            match self.with_address(SiteAddress::release).await {
                Ok(()) => self.may_hold_address = false,
                Err(error) => tracing::warn!("cannot remove the API address: {error}"),
            }
        }
        !self.may_hold_address
    }

    async fn with_address<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut SiteAddress) -> T + Send + 'static,
    ) -> T {
        let mut address = std::mem::take(&mut self.address);
        let (result, address) = blocking(move || (work(&mut address), address)).await;
        self.address = address;
        result
    }
}
