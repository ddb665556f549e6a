//! A task that panics dies silently in tokio; here it is a violation.

use std::cell::RefCell;
use std::panic;
use std::sync::Once;

thread_local! {
    static FIRST_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Installs a hook that records panics of simulated hosts per thread instead of printing them.
pub(crate) fn install_hook() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if tokio::runtime::Handle::try_current().is_err() {
                // A panic outside a runtime belongs to the simulator or a test.
                previous_hook(info);
                return;
            }
            FIRST_PANIC.with_borrow_mut(|first_panic| _ = first_panic.get_or_insert_with(|| info.to_string()));
        }));
    });
    FIRST_PANIC.take();
}

pub(crate) fn take() -> Option<String> {
    FIRST_PANIC.take()
}
