//! Bounds concurrent work in total and per source address, so that one guest cannot starve the others.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::rc::Rc;

pub(super) struct Limiter {
    available: Cell<usize>,
    max_per_source: usize,
    in_use: RefCell<HashMap<IpAddr, usize>>,
}

/// Counts against the limits until it is dropped.
pub(super) struct Slot {
    limiter: Rc<Limiter>,
    source: IpAddr,
}

impl Limiter {
    pub(super) fn new(max_total: usize, max_per_source: usize) -> Rc<Self> {
        Rc::new(Self { available: Cell::new(max_total), max_per_source, in_use: RefCell::default() })
    }

    pub(super) fn try_acquire(self: &Rc<Self>, source: IpAddr) -> Option<Slot> {
        let remaining = self.available.get().checked_sub(1)?;
        let mut in_use = self.in_use.borrow_mut();
        let count = in_use.entry(source).or_default();
        if *count >= self.max_per_source {
            return None;
        }
        *count += 1;
        self.available.set(remaining);
        Some(Slot { limiter: self.clone(), source })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.limiter.available.update(|available| available + 1);
        if let Entry::Occupied(mut count) = self.limiter.in_use.borrow_mut().entry(self.source) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_limits_apply_until_slots_are_dropped() {
        let limiter = Limiter::new(3, 2);
        let acquire = |guest| limiter.try_acquire(IpAddr::from([10, 0, 0, guest]));
        let first = [acquire(1).unwrap(), acquire(1).unwrap()];
        assert!(acquire(1).is_none(), "limit per source");
        let second = acquire(2).unwrap();
        assert!(acquire(3).is_none(), "total limit");
        drop((first, second));
        assert_eq!((limiter.available.get(), limiter.in_use.borrow().len()), (3, 0));
    }
}
