//! A single-threaded executor that runs each guest request as a task.
//!
//! A task suspends only in the methods of [`Task`], so the code between two `await`s is atomic. A task
//! is never dropped before it ends. Cancellation makes its I/O and its waits fail with `ECANCELED` instead, so it takes
//! the same path as after a storage error.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use rustix::io::{Errno, Result};
use slab::Slab;
use vmm_sys_util::eventfd::EventFd;

use super::kernel::{KernelIo, Operation};
use super::sectors::SectorAligner;
use crate::devices::block::backend::{Completion, RequestId};
use crate::devices::block::config::QUEUE_SIZE;
use crate::devices::block::pending::ERESTARTSYS;
use crate::devices::block::writeback::WritebackError;

/// The size of the ring. Further operations wait in a queue.
const MAX_KERNEL_OPERATIONS: usize = QUEUE_SIZE as usize;

#[derive(Default)]
struct Scheduler {
    tasks: Slab<TaskState>,
    ready: VecDeque<usize>,
    /// The tasks in [`Task::wait_until`].
    waiting: VecDeque<usize>,
    /// The tasks in [`Task::yield_now`].
    yielded: VecDeque<usize>,
    operations: Slab<PendingOperation>,
    queued: VecDeque<usize>,
    /// The top file has changed since the last successful sync began.
    needs_sync: bool,
}

struct TaskState {
    token: RequestId,
    /// `None` while it is polled.
    future: Option<Pin<Box<dyn Future<Output = Result<u64>>>>>,
    outstanding: usize,
    /// The first error of the current [`Task::run`].
    error: Option<Errno>,
    is_canceled: bool,
}

struct PendingOperation {
    task: usize,
    operation: Operation<'static>,
    is_in_kernel: bool,
}

impl Scheduler {
    fn end_operation(&mut self, id: usize, result: Result<()>) {
        let task = self.operations.remove(id).task;
        let state = &mut self.tasks[task];
        // An aborted write may still arrive, so no other error may hide it.
        let abort_error = result.err().filter(|errno| errno.raw_os_error() == ERESTARTSYS);
        state.error = abort_error.or(state.error).or(result.err());
        state.outstanding -= 1;
        if state.outstanding == 0 {
            self.ready.push_back(task);
        }
    }

    fn wake_waiting(&mut self) {
        self.ready.append(&mut self.waiting);
    }
}

/// The handle through which a request does I/O and waits for other requests.
pub(super) struct Task {
    id: usize,
    aligner: Rc<SectorAligner>,
    scheduler: Rc<RefCell<Scheduler>>,
}

impl Task {
    /// Executes the operations in any order, and leaves none in flight even if one fails. Transfers are complete: a
    /// read beyond the end of its file returns zeros.
    pub(crate) async fn run<'a>(&self, operations: impl IntoIterator<Item = Operation<'a>>) -> Result<()> {
        self.aligner.run(self, operations.into_iter().collect()).await
    }

    /// Like [`run`](Self::run), but passes the operations to the kernel unchanged, and all at once.
    pub(crate) async fn run_aligned<'a>(&self, operations: impl IntoIterator<Item = Operation<'a>>) -> Result<()> {
        for operation in operations {
            self.queue(operation)?;
        }
        poll_fn(|_| {
            let state = &mut self.scheduler.borrow_mut().tasks[self.id];
            if state.outstanding > 0 { Poll::Pending } else { Poll::Ready(state.error.take().map_or(Ok(()), Err)) }
        })
        .await
    }

    /// Can fail only for the first operation of a `run`, because cancellation cannot interrupt a running task.
    fn queue(&self, operation: Operation<'_>) -> Result<()> {
        let scheduler = &mut *self.scheduler.borrow_mut();
        let state = &mut scheduler.tasks[self.id];
        if state.is_canceled {
            return Err(Errno::CANCELED);
        }
        state.outstanding += 1;
        // SAFETY: `run` returns only after the operation has ended, and its future is never dropped before that.
        let operation = unsafe {
            match operation {
                Operation::Read { layer, offset, buffers } => {
                    Operation::Read { layer, offset, buffers: buffers.extend_lifetime() }
                }
                Operation::Write { offset, buffers } => Operation::Write { offset, buffers: buffers.extend_lifetime() },
                Operation::Sync => Operation::Sync,
                Operation::Preallocate { offset, len } => Operation::Preallocate { offset, len },
                Operation::Punch { offset, len } => Operation::Punch { offset, len },
            }
        };
        let id = scheduler.operations.insert(PendingOperation { task: self.id, operation, is_in_kernel: false });
        scheduler.queued.push_back(id);
        Ok(())
    }

    /// Makes all completed changes of the top file durable. Only one task may call this at a time.
    pub(crate) async fn sync(&self) -> Result<()> {
        if !std::mem::take(&mut self.scheduler.borrow_mut().needs_sync) {
            return Ok(());
        }
        self.run([Operation::Sync]).await.inspect_err(|_| self.scheduler.borrow_mut().needs_sync = true)
    }

    /// Evaluates `is_met` now and after each [`wake_waiting`](Self::wake_waiting) of another task.
    pub(crate) async fn wait_until(&self, is_met: impl Fn() -> bool) -> Result<()> {
        poll_fn(|_| {
            if is_met() {
                return Poll::Ready(Ok(()));
            }
            let mut scheduler = self.scheduler.borrow_mut();
            if scheduler.tasks[self.id].is_canceled {
                return Poll::Ready(Err(Errno::CANCELED));
            }
            scheduler.waiting.push_back(self.id);
            Poll::Pending
        })
        .await
    }

    /// Lets the disk thread handle its commands before a long computation. One such task continues for each `reap`.
    pub(crate) async fn yield_now(&self) -> Result<()> {
        let mut has_yielded = false;
        poll_fn(|_| {
            let mut scheduler = self.scheduler.borrow_mut();
            if scheduler.tasks[self.id].is_canceled {
                return Poll::Ready(Err(Errno::CANCELED));
            }
            if std::mem::replace(&mut has_yielded, true) {
                return Poll::Ready(Ok(()));
            }
            scheduler.yielded.push_back(self.id);
            Poll::Pending
        })
        .await
    }

    pub(crate) fn wake_waiting(&self) {
        self.scheduler.borrow_mut().wake_waiting();
    }
}

pub(super) struct Runtime<K> {
    kernel: K,
    scheduler: Rc<RefCell<Scheduler>>,
    aligner: Rc<SectorAligner>,
    in_kernel: usize,
    writeback_error: WritebackError,
    reaped: Vec<Completion>,
    finished: Vec<Completion>,
}

impl<K: KernelIo> Runtime<K> {
    pub(crate) fn new(kernel: K, sectors: SectorAligner) -> Self {
        Self {
            kernel,
            scheduler: Rc::default(),
            aligner: Rc::new(sectors),
            in_kernel: 0,
            writeback_error: WritebackError::default(),
            reaped: Vec::new(),
            finished: Vec::new(),
        }
    }

    pub(crate) fn completions(&self) -> &EventFd {
        self.kernel.completions()
    }

    /// Adds a task, which starts with the next [`submit`](Self::submit).
    pub(crate) fn spawn<F: Future<Output = Result<u64>> + 'static>(
        &mut self,
        token: RequestId,
        body: impl FnOnce(Task) -> F,
    ) {
        let mut scheduler = self.scheduler.borrow_mut();
        let id = scheduler.tasks.vacant_key();
        let future =
            Box::pin(body(Task { id, aligner: Rc::clone(&self.aligner), scheduler: Rc::clone(&self.scheduler) }));
        let state = TaskState { token, future: Some(future), outstanding: 0, error: None, is_canceled: false };
        scheduler.tasks.insert(state);
        scheduler.ready.push_back(id);
    }

    pub(crate) fn submit(&mut self) -> io::Result<()> {
        let result = self.advance();
        self.signal_remaining_work();
        result
    }

    fn signal_remaining_work(&self) {
        if !self.finished.is_empty() || !self.scheduler.borrow().yielded.is_empty() {
            let _ = self.completions().write(1);
        }
    }

    pub(crate) fn cancel(&mut self, tokens: &[RequestId]) -> io::Result<()> {
        let mut kernel_tokens = Vec::new();
        {
            let scheduler = &mut *self.scheduler.borrow_mut();
            for (_, task) in &mut scheduler.tasks {
                task.is_canceled |= tokens.contains(&task.token);
            }
            for (id, queued_operation) in &scheduler.operations {
                if queued_operation.is_in_kernel && scheduler.tasks[queued_operation.task].is_canceled {
                    kernel_tokens.push(id as RequestId);
                }
            }
            for id in std::mem::take(&mut scheduler.queued) {
                match scheduler.tasks[scheduler.operations[id].task].is_canceled {
                    true => scheduler.end_operation(id, Err(Errno::CANCELED)),
                    false => scheduler.queued.push_back(id),
                }
            }
            scheduler.wake_waiting();
        }
        let cancel_result = self.kernel.cancel(&kernel_tokens);
        self.submit().and(cancel_result)
    }

    pub(crate) fn reap(&mut self, ended: &mut Vec<Completion>) {
        let mut reaped = std::mem::take(&mut self.reaped);
        self.kernel.reap(&mut reaped);
        for completion in reaped.drain(..) {
            self.complete(completion);
        }
        self.reaped = reaped;
        {
            let scheduler = &mut *self.scheduler.borrow_mut();
            scheduler.ready.extend(scheduler.yielded.pop_front());
        }
        if let Err(error) = self.advance() {
            // The operations stay in the ring and are retried with the next submit.
            tracing::warn!(%error, "cannot submit qcow2 operations to the kernel");
        }
        ended.append(&mut self.finished);
        self.signal_remaining_work();
    }

    /// Ends an operation, or queues the rest of a short transfer.
    fn complete(&mut self, Completion { token, result }: Completion) {
        let (id, scheduler) = (token as usize, &mut *self.scheduler.borrow_mut());
        let queued_operation = &mut scheduler.operations[id];
        queued_operation.is_in_kernel = false;
        self.in_kernel -= 1;
        self.kernel.record_completion(&queued_operation.operation);
        // Also after a failure, which may have changed some of the range.
        scheduler.needs_sync |= queued_operation.operation.changed_range().is_some();
        let result = match queued_operation.operation {
            Operation::Sync if self.kernel.uses_page_cache() => self.writeback_error.record_sync(result),
            _ => result,
        };
        let Ok(transferred_bytes) = u64::try_from(result) else {
            return scheduler.end_operation(id, Err(Errno::from_raw_os_error(-result as i32)));
        };
        let is_end_of_file = match queued_operation.operation {
            Operation::Read { layer, .. } => {
                transferred_bytes == 0 || !transferred_bytes.is_multiple_of(self.aligner.alignments[layer])
            }
            _ => false,
        };
        let (Operation::Read { offset, buffers, .. } | Operation::Write { offset, buffers }) =
            &mut queued_operation.operation
        else {
            return scheduler.end_operation(id, Ok(()));
        };
        buffers.take_front(transferred_bytes);
        *offset += transferred_bytes;
        let result = if buffers.is_empty() {
            Ok(())
        } else if is_end_of_file {
            std::mem::take(buffers).fill_with_zeros();
            Ok(())
        } else if transferred_bytes == 0 {
            Err(Errno::IO)
        } else if scheduler.tasks[queued_operation.task].is_canceled {
            Err(Errno::CANCELED)
        } else {
            return scheduler.queued.push_back(id);
        };
        scheduler.end_operation(id, result);
    }

    /// Runs the tasks until all of them wait, and submits their operations.
    fn advance(&mut self) -> io::Result<()> {
        while let Some(id) = self.next_ready() {
            self.poll(id);
        }
        self.kernel.submit()
    }

    fn next_ready(&mut self) -> Option<usize> {
        let scheduler = &mut *self.scheduler.borrow_mut();
        while let Some(id) = scheduler.queued.front().copied().filter(|_| self.in_kernel < MAX_KERNEL_OPERATIONS) {
            let queued_operation = &mut scheduler.operations[id];
            // SAFETY: the operation stays in the slab until it is reaped, and its list is on the heap. For the buffers,
            // see `Task::queue`.
            match unsafe { self.kernel.start(id as RequestId, &queued_operation.operation) } {
                Ok(()) => (queued_operation.is_in_kernel, self.in_kernel) = (true, self.in_kernel + 1),
                // The ring is full, and has signaled its eventfd for another attempt.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => scheduler.end_operation(id, Err(Errno::from_io_error(&error).unwrap_or(Errno::IO))),
            }
            scheduler.queued.pop_front();
        }
        scheduler.ready.pop_front()
    }

    fn poll(&mut self, id: usize) {
        let Some(mut future) = self.scheduler.borrow_mut().tasks[id].future.take() else { return };
        match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending => self.scheduler.borrow_mut().tasks[id].future = Some(future),
            Poll::Ready(result) => {
                drop(future);
                let token = self.scheduler.borrow_mut().tasks.remove(id).token;
                let result = result.map_or_else(|errno| -i64::from(errno.raw_os_error()), |bytes| bytes as i64);
                self.finished.push(Completion { token, result });
            }
        }
    }
}

// There is no `Drop`: an unfinished task and the scheduler own each other, so they leak with the buffers that the
// kernel may still use.
