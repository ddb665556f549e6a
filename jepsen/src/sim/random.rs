//! All randomness of a run derives from its seed. The simulator and the code under test use separate generators, so
//! that removing a fault during minimization does not by itself change who wins an election.

use std::cell::RefCell;
use std::convert::Infallible;
use std::ops::Range;

use consensus::platform::Entropy;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, RngExt, SeedableRng, TryRng};

const PRODUCT_SEED_SALT: u64 = 0x9e37_79b9_7f4a_7c15;

/// The simulator's RNG.
pub struct SimRng(Xoshiro256PlusPlus);

impl SimRng {
    pub fn new(seed: u64) -> SimRng {
        SimRng(Xoshiro256PlusPlus::seed_from_u64(seed))
    }

    pub fn next_below(&mut self, end: u64) -> u64 {
        self.0.random_range(0..end.max(1))
    }

    pub fn range(&mut self, range: Range<u64>) -> u64 {
        self.0.random_range(range)
    }

    /// One in `n`.
    pub fn one_in(&mut self, n: u64) -> bool {
        self.next_below(n) == 0
    }

    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        if items.is_empty() { None } else { items.get(self.next_below(items.len() as u64) as usize) }
    }

    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for end in (1..items.len()).rev() {
            items.swap(end, self.next_below(end as u64 + 1) as usize);
        }
    }
}

thread_local! {
    static PRODUCT_RNG: RefCell<Xoshiro256PlusPlus> = RefCell::new(Xoshiro256PlusPlus::seed_from_u64(0));
}

/// Seeds the RNG of the code under test. It is thread-local, because a run stays on one thread.
pub fn seed_product_rng(seed: u64) {
    PRODUCT_RNG.with_borrow_mut(|random| *random = Xoshiro256PlusPlus::seed_from_u64(seed ^ PRODUCT_SEED_SALT));
}

/// The generator of the code under test.
#[derive(Debug, Clone, Copy)]
pub struct SeededRng;

impl TryRng for SeededRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(PRODUCT_RNG.with_borrow_mut(|random| random.next_u32()))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(PRODUCT_RNG.with_borrow_mut(|random| random.next_u64()))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        PRODUCT_RNG.with_borrow_mut(|random| random.fill_bytes(bytes));
        Ok(())
    }
}

impl Entropy for SeededRng {
    fn fill(&self, bytes: &mut [u8]) {
        PRODUCT_RNG.with_borrow_mut(|random| random.fill_bytes(bytes));
    }
}
