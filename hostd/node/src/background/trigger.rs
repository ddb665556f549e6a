//! The changes that start a pass before its period has elapsed.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;

pub(super) trait Trigger: Send {
    /// Called before each pass, so that a change during the pass starts another.
    fn mark_seen(&mut self);

    /// A closed channel never fires: its owner is supervised, or hostd is stopping.
    fn fired(&mut self, min_gap: Duration) -> BoxFuture<'_, ()>;
}

impl<T: Send + Sync> Trigger for watch::Receiver<T> {
    fn mark_seen(&mut self) {
        self.mark_unchanged();
    }

    fn fired(&mut self, _: Duration) -> BoxFuture<'_, ()> {
        async move {
            if self.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
        .boxed()
    }
}

/// Compares a part of the watched value, the key, with that before the last pass.
pub(super) struct KeyTrigger<T, K> {
    pub(super) receiver: watch::Receiver<T>,
    pub(super) key: Box<dyn Fn(&T) -> K + Send>,
    pub(super) is_due: fn(&K, &K) -> bool,
    pub(super) last_key: Option<K>,
}

impl<T: Clone, K> KeyTrigger<T, K> {
    fn current_key(&mut self) -> K {
        // A borrow would block the sender while the key is computed.
        let value = T::clone(&self.receiver.borrow_and_update());
        (self.key)(&value)
    }

    fn has_fired(&mut self) -> bool {
        let current = self.current_key();
        self.last_key.as_ref().is_none_or(|seen| (self.is_due)(seen, &current))
    }
}

impl<T: Clone + Send + Sync, K: Send> Trigger for KeyTrigger<T, K> {
    fn mark_seen(&mut self) {
        self.last_key = Some(self.current_key());
    }

    fn fired(&mut self, min_gap: Duration) -> BoxFuture<'_, ()> {
        async move {
            while !self.has_fired() {
                pause(min_gap).await;
                self.receiver.fired(min_gap).await;
            }
        }
        .boxed()
    }
}

/// Unlike `sleep`, does not wait for the next timer tick if the delay is zero.
pub(super) async fn pause(delay: Duration) {
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
}
