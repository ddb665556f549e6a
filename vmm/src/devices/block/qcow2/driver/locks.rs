//! Locks between the tasks of one image.

use std::cell::{Cell, RefCell};
use std::ops::{Deref, DerefMut, Range};

use rustix::io::Result;
use slab::Slab;

use super::runtime::Task;

/// Locks on ranges of the guest's disk. A request that uses the mapping of a range holds it shared, and one that changes
/// the mapping holds its clusters exclusively. So a cluster is never freed while I/O to it is in flight.
///
/// A task holds one range at a time, and takes it before any other lock.
/// [`SectorAligner`](super::sectors::SectorAligner) has a second set, for ranges of the file, which is taken last.
#[derive(Default)]
pub(super) struct RangeLocks {
    shared: RefCell<Slab<Range<u64>>>,
    /// Includes the ranges whose owners still wait for shared locks, so that they cannot starve.
    exclusive: RefCell<Slab<Range<u64>>>,
}

pub(super) struct RangeGuard<'a> {
    task: &'a Task,
    ranges: &'a RefCell<Slab<Range<u64>>>,
    key: usize,
}

fn is_free(ranges: &RefCell<Slab<Range<u64>>>, range: &Range<u64>) -> bool {
    let ranges = ranges.borrow();
    ranges.is_empty()
        || ranges.iter().all(|(_, locked_range)| locked_range.end <= range.start || range.end <= locked_range.start)
}

impl RangeLocks {
    pub(crate) async fn shared<'a>(&'a self, task: &'a Task, range: Range<u64>) -> Result<RangeGuard<'a>> {
        task.wait_until(|| is_free(&self.exclusive, &range)).await?;
        let key = self.shared.borrow_mut().insert(range);
        Ok(RangeGuard { task, ranges: &self.shared, key })
    }

    /// Takes all ranges at once: holding one while waiting for the next could deadlock.
    pub(crate) async fn lock_all_shared<'a>(
        &'a self,
        task: &'a Task,
        ranges: Vec<Range<u64>>,
    ) -> Result<Vec<RangeGuard<'a>>> {
        task.wait_until(|| ranges.iter().all(|range| is_free(&self.exclusive, range))).await?;
        let lock = |range| RangeGuard { task, ranges: &self.shared, key: self.shared.borrow_mut().insert(range) };
        Ok(ranges.into_iter().map(lock).collect())
    }

    /// Waits until no exclusive lock overlaps the range, or until another task has made the lock unnecessary.
    pub(crate) async fn wait_for(&self, task: &Task, range: &Range<u64>, is_done: impl Fn() -> bool) -> Result<()> {
        task.wait_until(|| is_done() || is_free(&self.exclusive, range)).await
    }

    pub(crate) async fn exclusive<'a>(&'a self, task: &'a Task, range: Range<u64>) -> Result<RangeGuard<'a>> {
        task.wait_until(|| is_free(&self.exclusive, &range)).await?;
        let key = self.exclusive.borrow_mut().insert(range.clone());
        let guard = RangeGuard { task, ranges: &self.exclusive, key };
        task.wait_until(|| is_free(&self.shared, &range)).await?;
        Ok(guard)
    }
}

impl Drop for RangeGuard<'_> {
    fn drop(&mut self) {
        self.ranges.borrow_mut().remove(self.key);
        self.task.wake_waiting();
    }
}

/// A value that one task at a time uses across its I/O.
pub(super) struct Mutex<T>(RefCell<Option<T>>);

pub(super) struct MutexGuard<'a, T> {
    task: &'a Task,
    mutex: &'a Mutex<T>,
    /// `None` only while the guard is dropped.
    value: Option<T>,
}

impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Self(RefCell::new(Some(value)))
    }

    pub(crate) async fn lock<'a>(&'a self, task: &'a Task) -> Result<MutexGuard<'a, T>> {
        task.wait_until(|| self.0.borrow().is_some()).await?;
        Ok(MutexGuard { task, mutex: self, value: self.0.take() })
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("a guard has the value")
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        self.value.as_mut().expect("a guard has the value")
    }
}

impl<T> Drop for MutexGuard<'_, T> {
    fn drop(&mut self) {
        self.mutex.0.replace(self.value.take());
        self.task.wake_waiting();
    }
}

/// Limits the memory of one kind of buffer.
pub(super) struct MemoryBudget {
    limit_bytes: u64,
    used_bytes: Cell<u64>,
}

pub(super) struct Reservation<'a> {
    task: &'a Task,
    budget: &'a MemoryBudget,
    bytes: u64,
}

impl MemoryBudget {
    pub(crate) fn new(limit_bytes: u64) -> Self {
        Self { limit_bytes, used_bytes: Cell::new(0) }
    }

    /// A single reservation may exceed the limit.
    pub(crate) async fn reserve<'a>(&'a self, task: &'a Task, bytes: u64) -> Result<Reservation<'a>> {
        task.wait_until(|| self.used_bytes.get() == 0 || self.used_bytes.get() + bytes <= self.limit_bytes).await?;
        self.used_bytes.update(|used| used + bytes);
        Ok(Reservation { task, budget: self, bytes })
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.budget.used_bytes.update(|used| used - self.bytes);
        self.task.wake_waiting();
    }
}
