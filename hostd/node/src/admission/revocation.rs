//! The notice that the caller of an open request has lost access. A stream uses it to send the reason to its client;
//! one that ignores it is aborted.

use std::sync::{Arc, OnceLock};

use futures::StreamExt;
use futures::stream::BoxStream;
use hostd_api::Problem;
use tokio_util::sync::CancellationToken;

/// The default is never revoked.
#[derive(Clone, Default)]
pub struct Revocation(Arc<RevocationState>);

#[derive(Default)]
struct RevocationState {
    problem: OnceLock<Problem>,
    revoked: CancellationToken,
    linked: OnceLock<CancellationToken>,
}

impl Revocation {
    pub(super) fn revoke(&self, problem: Problem) {
        let _ = self.0.problem.set(problem);
        self.0.revoked.cancel();
        if let Some(linked) = self.0.linked.get() {
            linked.cancel();
        }
    }

    pub fn problem(&self) -> Option<Problem> {
        self.0.problem.get().cloned()
    }

    pub(super) async fn revoked(&self) -> Problem {
        self.0.revoked.cancelled().await;
        self.problem().expect("the problem is set before the token is canceled")
    }

    /// Runs `work`, and drops it at the revocation.
    pub async fn guard<T>(self, work: impl Future<Output = T>) -> Result<T, Problem> {
        tokio::select! {
            biased;
            problem = self.revoked() => Err(problem),
            result = work => Ok(result),
        }
    }

    /// Ends `stream` without an error at the revocation.
    pub fn guard_stream<T: 'static>(&self, stream: BoxStream<'static, T>) -> BoxStream<'static, T> {
        stream.take_until(self.0.revoked.clone().cancelled_owned()).boxed()
    }

    /// A token that is canceled by the revocation or by `shutdown`. A request has one, so the first `shutdown` applies.
    pub fn or_shutdown(&self, shutdown: &CancellationToken) -> CancellationToken {
        let linked = self.0.linked.get_or_init(|| shutdown.child_token());
        if self.0.revoked.is_cancelled() {
            linked.cancel();
        }
        linked.clone()
    }
}
