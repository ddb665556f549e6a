//! A task that panics dies silently in tokio; here it is a violation.

use std::cell::RefCell;
use std::panic;
use std::sync::Once;

thread_local! {
    static SEEN: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Installs a hook that records panics of simulated hosts per thread instead of printing them.
pub(crate) fn watch() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if tokio::runtime::Handle::try_current().is_err() {
                // A panic outside a runtime belongs to the simulator or a test.
                before(info);
                return;
            }
            SEEN.with_borrow_mut(|seen| _ = seen.get_or_insert_with(|| info.to_string()));
        }));
    });
    SEEN.take();
}

pub(crate) fn take() -> Option<String> {
    SEEN.take()
}
