//! The row stream of one subscriber: all rows first, then each change. A slow subscriber skips intermediate states but
//! misses no row.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use hostd_api::Problem;
use hostd_api::event::{SSE_BOOKMARK, SSE_CLOSED, SSE_SYNCED};
use hostd_api::rows::{RowInputs, Rows, RowsMark, Synced};
use statemachine::project::OwnedObject;
use statemachine::state::Roles;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::latest::{LatestRows, rows_frame, sse_frame};
use crate::metrics::Metrics;
use crate::stream::outlet::{self, FrameSendError, Sender, StreamTimeouts};

pub struct RowStream {
    pub latest: watch::Receiver<LatestRows>,
    /// Name of the serving host.
    pub host_name: String,
    /// The roles of a user who has no role on the site. `None` for a caller who sees everything.
    pub roles: Option<Roles>,
    pub timeouts: StreamTimeouts,
    pub cancel: CancellationToken,
    pub metrics: Arc<Metrics>,
    /// This host's clock.
    pub now_ms: Box<dyn Fn() -> u64 + Send + Sync>,
    /// Checked at each bookmark, so that a revoked token ends its streams.
    pub check_access: Box<dyn Fn() -> Result<(), Problem> + Send + Sync>,
}

/// The frames of all rows of a scene, followed by `synced`.
pub fn snapshot_frames(inputs: &RowInputs, host: &str, roles: Option<Roles>) -> impl Iterator<Item = Bytes> + use<> {
    let (seq, at) = (inputs.fold.head.seq, inputs.fold.stamp.at_ms);
    let synced = sse_frame(SSE_SYNCED, &Synced { seq, at, host: host.to_owned() });
    let owned_inputs = inputs.clone();
    let filter_visible = move |rows: Rows| match &roles {
        Some(roles) => filter_by_roles(rows, roles, &owned_inputs, &owned_inputs),
        None => Some(rows),
    };
    Rows::snapshot_chunks(inputs).filter_map(filter_visible).map(|rows| rows_frame(&rows)).chain([synced])
}

/// The changes from `before` to `after` for a user without a role on the site. The user sees the clusters that they
/// have a role on, and those of their VMs.
fn filter_by_roles(mut rows: Rows, roles: &Roles, before: &RowInputs, after: &RowInputs) -> Option<Rows> {
    let (old_state, new_state) = (&before.fold.state, &after.fold.state);
    let (vms, hidden): (Vec<_>, Vec<_>) = rows.vms.into_iter().partition(|row| roles.can_view_vm(new_state, row.id));
    rows.vms = vms;
    // A VM that has moved to another tenant's cluster is gone for this user.
    rows.gone.vms.extend(hidden.iter().map(|row| row.id));
    rows.gone.vms.retain(|vm| roles.can_view_vm(old_state, *vm));
    if !rows.clusters.is_empty() {
        let visible_vm_clusters: BTreeSet<_> = new_state
            .vms
            .iter()
            .filter(|(id, _)| roles.can_view_vm(new_state, **id))
            .map(|(_, vm)| vm.cluster)
            .collect();
        rows.clusters.retain(|row| visible_vm_clusters.contains(&row.id) || roles.can_view_cluster(new_state, row.id));
    }
    let moved_vms =
        rows.vms.iter().filter(|row| old_state.vms.get(&row.id).is_some_and(|vm| vm.cluster != row.cluster));
    rows.clusters.extend(moved_vms.filter_map(|row| after.cluster(row.cluster)));
    rows.filter_visible(|_| true)
}

/// The changed rows, and those whose visibility a change of a project or of an owner may have changed.
fn changed_or_reassigned(before: &RowInputs, after: &RowInputs) -> Rows {
    let (old_state, new_state) = (&before.fold.state, &after.fold.state);
    let unchanged = || Rows { seq: after.fold.head.seq, at: after.fold.stamp.at_ms, ..Rows::default() };
    let mut rows = Rows::diff(before, after).unwrap_or_else(unchanged);
    let listed_vms: BTreeSet<_> = rows.vms.iter().map(|row| row.id).collect();
    rows.vms.extend(old_state.owners.changed(&new_state.owners).filter_map(|object| match object {
        OwnedObject::Vm(id) if !listed_vms.contains(id) => after.vm(*id),
        _ => None,
    }));
    if old_state.projects.changed(&new_state.projects).next().is_some() {
        rows.clusters = new_state.clusters.iter().filter_map(|(id, _)| after.cluster(*id)).collect();
    }
    rows
}

/// Why a stream ends. `None` if the subscriber disconnected.
type CloseReason = Option<Problem>;

impl RowStream {
    /// Runs until the subscriber disconnects, is too slow or loses access, or the host stops.
    pub async fn run(mut self, sender: Sender) {
        let close_reason = match self.serve(&sender).await {
            Ok(never) => match never {},
            Err(close_reason) => close_reason,
        };
        if let Some(mut problem) = close_reason {
            // A revocation also cancels the stream.
            if self.cancel.is_cancelled() {
                problem = (self.check_access)().err().unwrap_or(problem);
            }
            sender.send_final(sse_frame(SSE_CLOSED, &problem));
        }
    }

    async fn serve(&mut self, sender: &Sender) -> Result<Infallible, CloseReason> {
        let LatestRows { mut inputs, mut generation, .. } = self.latest.borrow_and_update().clone();
        for frame in snapshot_frames(&inputs, &self.host_name, self.roles.clone()) {
            self.send(sender, frame).await?;
        }
        let mut last_bookmark_at = Instant::now();
        loop {
            let latest = self.latest.borrow_and_update().clone();
            for frame in self.change_frames(&latest, generation, &inputs) {
                self.send(sender, frame).await?;
            }
            LatestRows { inputs, generation, .. } = latest;
            if last_bookmark_at.elapsed() >= self.timeouts.bookmark_interval {
                (self.check_access)().map_err(Some)?;
                let mark = RowsMark { seq: inputs.fold.head.seq, at: (self.now_ms)() };
                self.send(sender, sse_frame(SSE_BOOKMARK, &mark)).await?;
                last_bookmark_at = Instant::now();
            }
            tokio::select! {
                changed = self.latest.changed() => changed.map_err(|_| Some(outlet::shutdown_problem()))?,
                () = tokio::time::sleep_until(last_bookmark_at + self.timeouts.bookmark_interval) => {}
                () = sender.closed() => return Err(None),
                () = self.cancel.cancelled() => return Err(Some(outlet::shutdown_problem())),
            }
        }
    }

    /// Subscribers that see everything share frames; the others get filtered ones.
    fn change_frames(&self, latest: &LatestRows, generation: u64, previous: &RowInputs) -> Vec<Bytes> {
        let Some(roles) = &self.roles else { return latest.frames_since(generation, previous) };
        let rows = filter_by_roles(changed_or_reassigned(previous, &latest.inputs), roles, previous, &latest.inputs);
        rows.iter().map(rows_frame).collect()
    }

    async fn send(&self, sender: &Sender, frame: Bytes) -> Result<(), CloseReason> {
        sender.send(frame, self.timeouts.stall_timeout, &self.cancel).await.map_err(|error| match error {
            FrameSendError::Disconnected => None,
            FrameSendError::ShuttingDown => Some(outlet::shutdown_problem()),
            FrameSendError::TooSlow(problem) => {
                self.metrics.events_overflows.inc();
                Some(problem.action("connect again: a new stream starts with all rows"))
            }
        })
    }
}
