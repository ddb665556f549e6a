//! A watch channel whose value is always current, but whose receivers are woken at a limited rate.
//!
//! Dozens of background tasks watch the fold. Under load, waking each of them for every log entry would cost more than
//! the commit.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::tasks;

/// The longest delay of a notification, and the time between two of them under sustained load.
const NOTIFY_INTERVAL: Duration = Duration::from_millis(10);
/// Notifications without delay after a quiet period, so that the steps of a migration or a failover never wait.
const MAX_BURST: u32 = 64;

pub(super) struct PacedSender<T> {
    sender: watch::Sender<T>,
    bucket: Arc<Mutex<TokenBucket>>,
}

/// A token bucket.
struct TokenBucket {
    /// When the bucket is full again.
    full_at: Instant,
    is_scheduled: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum Notification {
    Now,
    At(Instant),
    /// The scheduled notification covers this change too.
    Scheduled,
}

impl TokenBucket {
    fn next_notification(&mut self, now: Instant) -> Notification {
        if self.is_scheduled {
            return Notification::Scheduled;
        }
        self.full_at = self.full_at.max(now) + NOTIFY_INTERVAL;
        let delay = (self.full_at - now).saturating_sub(NOTIFY_INTERVAL * MAX_BURST);
        self.is_scheduled = !delay.is_zero();
        if self.is_scheduled { Notification::At(now + delay) } else { Notification::Now }
    }
}

impl<T: Send + Sync + 'static> PacedSender<T> {
    pub(super) fn new(sender: watch::Sender<T>) -> PacedSender<T> {
        PacedSender {
            sender,
            bucket: Arc::new(Mutex::new(TokenBucket { full_at: Instant::now(), is_scheduled: false })),
        }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<T> {
        self.sender.subscribe()
    }

    pub(super) fn borrow(&self) -> watch::Ref<'_, T> {
        self.sender.borrow()
    }

    /// Notifies the receivers regardless of the rate.
    pub(super) fn send_now(&self, value: T) {
        self.sender.send_replace(value);
    }

    pub(super) fn send(&self, mut value: T) {
        // The value comes first, so that a notification that is already scheduled cannot precede it. The old value is
        // dropped after the channel's lock is released.
        self.sender.send_if_modified(|current| {
            std::mem::swap(current, &mut value);
            false
        });
        let notification = self.bucket.lock().unwrap_or_else(PoisonError::into_inner).next_notification(Instant::now());
        match notification {
            Notification::Now => self.sender.send_modify(|_| ()),
            Notification::At(due) => {
                let (sender, pace) = (self.sender.clone(), self.bucket.clone());
                tasks::spawn_job("fold-notification", async move {
                    tokio::time::sleep_until(due).await;
                    pace.lock().unwrap_or_else(PoisonError::into_inner).is_scheduled = false;
                    sender.send_modify(|_| ());
                });
            }
            Notification::Scheduled => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_not_delayed_and_sustained_changes_share_notifications() {
        let start = Instant::now();
        let mut pace = TokenBucket { full_at: start, is_scheduled: false };
        assert!((0..MAX_BURST).all(|_| pace.next_notification(start) == Notification::Now));
        assert_eq!(pace.next_notification(start), Notification::At(start + NOTIFY_INTERVAL));
        assert_eq!(pace.next_notification(start), Notification::Scheduled);
        pace.is_scheduled = false;
        assert_eq!(pace.next_notification(start + NOTIFY_INTERVAL), Notification::At(start + 2 * NOTIFY_INTERVAL));
        pace.is_scheduled = false;
        let after_quiet = start + NOTIFY_INTERVAL * (MAX_BURST + 2);
        assert!((0..MAX_BURST).all(|_| pace.next_notification(after_quiet) == Notification::Now));
    }

    #[tokio::test]
    async fn the_value_is_current_at_once_and_each_last_change_is_notified() {
        let (sender, mut receiver) = watch::channel(0);
        let sender = PacedSender::new(sender);
        for round in 0..3 {
            for value in round * 1000..(round + 1) * 1000 {
                receiver.mark_unchanged();
                sender.send(value);
                assert_eq!(*receiver.borrow(), value);
            }
            tokio::time::timeout(Duration::from_secs(60), receiver.changed()).await.unwrap().unwrap();
        }
    }

    #[tokio::test]
    async fn an_urgent_change_does_not_wait_for_a_scheduled_notification() {
        let (sender, mut receiver) = watch::channel(0);
        let sender = PacedSender::new(sender);
        sender.bucket.lock().unwrap().is_scheduled = true;
        sender.send(1);
        assert!(!receiver.has_changed().unwrap());
        sender.send_now(2);
        assert!(receiver.has_changed().unwrap());
        assert_eq!(*receiver.borrow_and_update(), 2);
    }
}
