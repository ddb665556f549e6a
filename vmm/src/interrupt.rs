//! The interrupt and doorbell interfaces that devices use.
//!
//! The KVM implementation (irqfd, GSI routing, ioeventfd) is in `machine`. Device tests use the recording fakes in
//! [`fake`].

use std::io;
use std::sync::Arc;

use vmm_sys_util::eventfd::EventFd;

#[derive(Debug, thiserror::Error)]
pub enum InterruptError {
    #[error("cannot allocate {requested} more interrupt vectors ({used} of {limit} are in use)")]
    NoVectors { requested: u16, used: usize, limit: usize },
    #[error("vector {index} is out of range; the device has {count}")]
    NoSuchVector { index: u16, count: u16 },
    #[error("cannot create an eventfd for an interrupt")]
    EventFd(#[source] io::Error),
    #[error("KVM rejected the interrupt routing")]
    Routing(#[source] io::Error),
    #[error("cannot deliver the interrupt")]
    Deliver(#[source] io::Error),
}

/// An edge-triggered legacy interrupt line (COM1, RTC).
pub trait IrqLine: Send + Sync {
    fn trigger(&self) -> io::Result<()>;
}

/// A level-triggered legacy interrupt line (the SCI).
pub trait LevelLine: Send + Sync {
    fn set(&self, asserted: bool) -> io::Result<()>;
}

/// Allocates message-signaled interrupts for PCI functions.
pub trait MsiSink: Send + Sync {
    /// Allocates `vectors` masked vectors for one function. Dropping the result frees them.
    fn allocate(&self, vectors: u16) -> Result<Arc<dyn MsiVectors>, InterruptError>;
}

/// The vectors of one PCI function.
pub trait MsiVectors: Send + Sync {
    /// Applies the guest's write to the vector's MSI-X table entry. A masked vector delivers nothing; the caller
    /// maintains the pending bit.
    fn configure(&self, index: u16, address: u64, data: u32, masked: bool) -> Result<(), InterruptError>;

    /// Delivers the vector, if it is not masked.
    fn trigger(&self, index: u16) -> Result<(), InterruptError>;

    /// The irqfd that delivers the vector when written, for vhost and other threads.
    fn irqfd(&self, index: u16) -> Option<&EventFd>;
}

/// The guest access that rings a doorbell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DoorbellAccess {
    /// Any store to this address.
    Memory(u64),
    /// A two-byte write of this value to this port.
    Port(u16, u16),
}

/// Registers doorbells: the guest's access signals `fd` inside the kernel, without an exit to user space.
pub trait IoEvents: Send + Sync {
    fn register(&self, bell: DoorbellAccess, fd: &EventFd) -> io::Result<()>;
    fn unregister(&self, bell: DoorbellAccess, fd: &EventFd) -> io::Result<()>;
}

pub mod fake {
    //! Fakes that record a device's interrupts and doorbells, so that device tests need no `/dev/kvm`.

    use std::os::fd::AsRawFd;
    use std::sync::Mutex;

    use super::*;
    use crate::sync::locked;

    /// A line that counts pulses and records its level.
    #[derive(Debug, Default)]
    pub struct FakeLine {
        state: Mutex<(u64, bool)>,
    }

    impl FakeLine {
        /// Pulses so far.
        pub fn pulses(&self) -> u64 {
            locked(&self.state).0
        }

        /// Whether the line is asserted.
        pub fn asserted(&self) -> bool {
            locked(&self.state).1
        }
    }

    impl IrqLine for FakeLine {
        fn trigger(&self) -> io::Result<()> {
            locked(&self.state).0 += 1;
            Ok(())
        }
    }

    impl LevelLine for FakeLine {
        fn set(&self, asserted: bool) -> io::Result<()> {
            locked(&self.state).1 = asserted;
            Ok(())
        }
    }

    /// One vector as the guest configured it.
    #[derive(Debug, Default, Clone, PartialEq, Eq)]
    pub struct FakeVector {
        pub address: u64,
        pub data: u32,
        pub unmasked: bool,
        /// Deliveries while unmasked.
        pub delivered: u64,
    }

    /// An MSI sink that keeps every allocation for inspection.
    #[derive(Debug, Default)]
    pub struct FakeMsi {
        allocated: Mutex<Vec<Arc<FakeVectors>>>,
    }

    impl FakeMsi {
        pub fn new() -> Arc<Self> {
            Arc::new(Self::default())
        }

        /// The vectors of the nth allocation.
        pub fn function(&self, nth: usize) -> Option<Arc<FakeVectors>> {
            let allocated = locked(&self.allocated);
            allocated.get(nth).cloned()
        }
    }

    impl MsiSink for FakeMsi {
        fn allocate(&self, vectors: u16) -> Result<Arc<dyn MsiVectors>, InterruptError> {
            let allocation =
                Arc::new(FakeVectors { vectors: Mutex::new(vec![FakeVector::default(); usize::from(vectors)]) });
            locked(&self.allocated).push(Arc::clone(&allocation));
            Ok(allocation)
        }
    }

    /// The vectors of one function.
    #[derive(Debug)]
    pub struct FakeVectors {
        vectors: Mutex<Vec<FakeVector>>,
    }

    impl FakeVectors {
        pub fn vector(&self, index: u16) -> Option<FakeVector> {
            let vectors = locked(&self.vectors);
            vectors.get(usize::from(index)).cloned()
        }

        fn change(&self, index: u16, apply: impl FnOnce(&mut FakeVector)) -> Result<(), InterruptError> {
            let mut vectors = locked(&self.vectors);
            let count = vectors.len() as u16;
            let vector = vectors.get_mut(usize::from(index)).ok_or(InterruptError::NoSuchVector { index, count })?;
            apply(vector);
            Ok(())
        }
    }

    impl MsiVectors for FakeVectors {
        fn configure(&self, index: u16, address: u64, data: u32, masked: bool) -> Result<(), InterruptError> {
            self.change(index, |v| {
                v.address = address;
                v.data = data;
                v.unmasked = !masked;
            })
        }

        fn trigger(&self, index: u16) -> Result<(), InterruptError> {
            self.change(index, |v| v.delivered += u64::from(v.unmasked))
        }

        fn irqfd(&self, _index: u16) -> Option<&EventFd> {
            None
        }
    }

    /// The currently registered doorbells, with their descriptors.
    #[derive(Debug, Default)]
    pub struct FakeIoEvents {
        doorbells: Mutex<Vec<(DoorbellAccess, i32)>>,
    }

    impl FakeIoEvents {
        pub fn new() -> Arc<Self> {
            Arc::new(Self::default())
        }

        pub fn doorbells(&self) -> Vec<(DoorbellAccess, i32)> {
            locked(&self.doorbells).clone()
        }
    }

    impl IoEvents for FakeIoEvents {
        fn register(&self, doorbell: DoorbellAccess, fd: &EventFd) -> io::Result<()> {
            let mut doorbells = locked(&self.doorbells);
            let entry = (doorbell, fd.as_raw_fd());
            if doorbells.contains(&entry) {
                return Err(io::Error::from_raw_os_error(libc::EEXIST));
            }
            doorbells.push(entry);
            Ok(())
        }

        fn unregister(&self, doorbell: DoorbellAccess, fd: &EventFd) -> io::Result<()> {
            let mut doorbells = locked(&self.doorbells);
            let entry = (doorbell, fd.as_raw_fd());
            match doorbells.iter().position(|d| *d == entry) {
                Some(index) => {
                    doorbells.remove(index);
                    Ok(())
                }
                None => Err(io::Error::from_raw_os_error(libc::ENOENT)),
            }
        }
    }
}
