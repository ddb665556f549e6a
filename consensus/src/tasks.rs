//! Supervision of the background tasks of hostd, including those of this crate.
//!
//! tokio discards the panic of a task whose handle is dropped, which would leave a hostd that looks healthy but no longer
//! renews leases or fences hosts. Every task that hostd cannot work without is therefore started here, under a name.
//! While a [`Supervision`] exists, the failure of such a task is logged and ends the process with [`EXIT_TASK_FAILED`];
//! systemd restarts hostd, and guests keep running.
//!
//! | function | for | failure |
//! |---|---|---|
//! | [`spawn`] | a loop that is dropped at shutdown | panic, or return before shutdown |
//! | [`spawn_graceful`] | a loop that detects shutdown itself | panic, or return before shutdown |
//! | [`spawn_job`], [`run_blocking`] | finite work whose result a loop depends on | panic |
//!
//! Periodic and state-triggered work does not call these functions itself: it is a task of `hostd_node::background`.
//!
//! Plain `tokio::spawn` remains right for work whose failure affects one client or one guest only (a connection, a
//! request, the parser of a guest agent), and for work that its parent restarts.
//!
//! The simulation and in-process tests run many hosts in one process and create no [`Supervision`]. There these functions
//! behave like `tokio::spawn`. This module imports nothing from the rest of the crate.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Exit status after a task failure (sysexits' `EX_SOFTWARE`).
pub const EXIT_TASK_FAILED: i32 = 70;

/// A task usually returns because a task that it depends on has failed and closed a channel. Exiting only after this delay
/// ensures that the original failure is logged too.
const RETURN_EXIT_DELAY: Duration = Duration::from_millis(100);

static IS_SUPERVISED: AtomicBool = AtomicBool::new(false);

/// While this value exists, a task failure ends the process. A process creates at most one.
#[must_use = "supervision ends when this value is dropped"]
pub struct Supervision(());

impl Supervision {
    pub fn start() -> Supervision {
        IS_SUPERVISED.store(true, Ordering::SeqCst);
        Supervision(())
    }
}

impl Drop for Supervision {
    fn drop(&mut self) {
        IS_SUPERVISED.store(false, Ordering::SeqCst);
    }
}

/// Runs `task` until `shutdown` is cancelled, and drops it then.
pub fn spawn(name: &'static str, shutdown: &CancellationToken, task: impl Future<Output = ()> + Send + 'static) {
    spawn_graceful(name, shutdown, shutdown.clone().run_until_cancelled_owned(task).map(drop));
}

/// Runs `task`, which must not return before `shutdown` is cancelled.
pub fn spawn_graceful(
    name: &'static str,
    shutdown: &CancellationToken,
    task: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    let shutdown = shutdown.clone();
    let task = exit_on_panic(name, task.boxed());
    tokio::spawn(async move {
        task.await;
        if is_supervised() && !shutdown.is_cancelled() {
            log_failure(name, "returned unexpectedly");
            if shutdown.run_until_cancelled(tokio::time::sleep(RETURN_EXIT_DELAY)).await.is_some() && is_supervised() {
                std::process::exit(EXIT_TASK_FAILED);
            }
        }
    })
}

/// Runs `job`, which may return or be aborted at any time.
pub fn spawn_job(name: &'static str, job: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(exit_on_panic(name, job.boxed()))
}

/// Runs `work` on the current thread. Wrap the closure of `spawn_blocking` or of a thread in this.
pub fn run_blocking<T>(name: &'static str, work: impl FnOnce() -> T) -> T {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| handle_panic(name, panic))
}

async fn exit_on_panic(name: &'static str, task: futures::future::BoxFuture<'static, ()>) {
    #[cfg(debug_assertions)]
    let task = injection::wrap(name, task);
    if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
        handle_panic(name, panic);
    }
}

fn handle_panic(name: &str, panic: Box<dyn Any + Send>) -> ! {
    let message = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    if is_supervised() {
        log_failure(name, &format!("panicked: {}", message.unwrap_or("no message")));
        // An orderly shutdown could wait for the failed task, and the Raft log is durable at every moment.
        std::process::exit(EXIT_TASK_FAILED);
    }
    resume_unwind(panic)
}

fn is_supervised() -> bool {
    IS_SUPERVISED.load(Ordering::SeqCst)
}

fn log_failure(name: &str, failure: &str) {
    tracing::error!(
        "task {name} {failure}; hostd exits so that systemd restarts it, and guests keep running; \
         report this bug with the output of `quorate support collect`"
    );
}

/// Fault injection for tests with real processes. Release builds do not contain it.
#[cfg(debug_assertions)]
mod injection {
    use std::path::PathBuf;
    use std::sync::LazyLock;
    use std::time::Duration;

    use futures::FutureExt;
    use futures::future::{BoxFuture, select};

    const POLL_INTERVAL: Duration = Duration::from_millis(50);

    static DIRECTORY: LazyLock<Option<PathBuf>> =
        LazyLock::new(|| std::env::var_os("QUORATE_TEST_TASK_FAULTS").map(PathBuf::from));

    /// The task panics once the file `NAME.panic` exists in [`DIRECTORY`], and returns once `NAME.return` does.
    pub(super) fn wrap(name: &'static str, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let Some(directory) = DIRECTORY.as_ref() else { return task };
        let is_requested = move |fault: &str| directory.join(format!("{name}.{fault}")).exists();
        let fault = async move {
            while !is_requested("return") {
                assert!(!is_requested("panic"), "injected fault");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        select(fault.boxed(), task).map(drop).boxed()
    }
}
