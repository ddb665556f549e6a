//! Limits how many requests do one kind of expensive work at a time (docs/design/bounds.md).

use std::time::Duration;

use hostd_api::Problem;
use hostd_api::problem::Code;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Slots that requests get in the order of their arrival.
pub struct WorkLimit {
    work_name: &'static str,
    slots: Semaphore,
    queue_timeout: Duration,
}

impl WorkLimit {
    /// `work` is a plural noun for the error, which a request gets after waiting for `queue_timeout`.
    pub const fn new(work_name: &'static str, slots: usize, queue_timeout: Duration) -> WorkLimit {
        WorkLimit { work_name, slots: Semaphore::const_new(slots), queue_timeout }
    }

    pub async fn acquire(&self) -> Result<SemaphorePermit<'_>, Problem> {
        // `acquire` can yield although a slot is free, which a timeout of zero would turn into an error.
        if let Ok(slot) = self.slots.try_acquire() {
            return Ok(slot);
        }
        let slot = tokio::time::timeout(self.queue_timeout, self.slots.acquire()).await;
        slot.ok().and_then(Result::ok).ok_or_else(|| {
            Problem::new(Code::Busy, format!("too many concurrent {} on this host", self.work_name))
                .action("try again in a moment")
        })
    }

    /// Runs `work` on the blocking pool. The thread owns the slot, because it keeps running if the client disconnects.
    pub async fn run_blocking<T: Send + 'static>(
        &'static self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        let slot = self.acquire().await?;
        let result = tokio::task::spawn_blocking(move || (work(), slot).0).await;
        result.map_err(|error| Problem::new(Code::Internal, error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn an_abandoned_request_holds_its_slot_until_its_thread_ends() {
        static LIMIT: WorkLimit = WorkLimit::new("reads", 1, Duration::ZERO);
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        assert!(LIMIT.run_blocking(move || finished.recv()).now_or_never().is_none());
        let problem = LIMIT.run_blocking(|| 1).await.unwrap_err();
        assert!(problem.is_transient());
        assert_eq!(problem.detail, "too many concurrent reads on this host");
        drop(finish);
        drop(LIMIT.slots.acquire().await);
        assert_eq!(LIMIT.run_blocking(|| 1).await, Ok(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_a_slot() {
        let limit = WorkLimit::new("reads", 1, Duration::from_secs(5));
        let first = limit.acquire().await.unwrap();
        let mut second = std::pin::pin!(limit.acquire());
        assert!(second.as_mut().now_or_never().is_none());
        drop(first);
        assert!(second.await.is_ok());
    }
}
