//! Sends guest memory and the vCPUs' registers as an ELF core file.
//!
//! A dump closes the run gate for a reason of its own, so its end restores whatever state the guest would otherwise
//! have. It leaves the disks alone, and therefore also works while storage hangs. A save or a machine teardown aborts it.

mod elf;
#[cfg(test)]
mod tests;

use std::io::{self, ErrorKind, Write};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

use kvm_ioctls::VcpuFd;
use vm_memory::{Bytes, GuestMemoryBackend, GuestMemoryError, MemoryRegionAddress};

use self::elf::VcpuRegisters;
use super::frame::PAGE_BYTES;
use super::pagemap::{PAGES_PER_WORD, TABLE_PAGES, remove_untouched};
use super::parts::{MachineComponents, MachineStateError};
use crate::cpu::gate::{RunGate, StopReason};
use crate::cpu::msr::{self, MsrError};
use crate::machine::layout::AddressRange;
use crate::memory::{GuestMemory, GuestRegion};
use crate::sync::locked;

/// The pages of one word of a page bitmap.
const CHUNK_BYTES: usize = PAGES_PER_WORD * PAGE_BYTES as usize;
/// The time in which the client must read a chunk.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a blocked write checks for an abort.
const ABORT_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MSR_KERNEL_GS_BASE: u32 = 0xc000_0102;

#[derive(Debug, thiserror::Error)]
pub(crate) enum DumpError {
    #[error("another memory dump is in progress; retry when it has finished")]
    InProgress,
    #[error("the guest is being migrated, saved, reset or powered off; retry afterwards")]
    Aborted,
    #[error("the client stopped reading")]
    Stalled,
    #[error("cannot write to the client")]
    Connection(#[from] io::Error),
    #[error("cannot read the registers of a vCPU")]
    Registers(#[from] kvm_ioctls::Error),
    #[error(transparent)]
    Msr(#[from] MsrError),
    #[error(transparent)]
    Parts(#[from] MachineStateError),
    #[error(transparent)]
    Memory(#[from] GuestMemoryError),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Idle,
    Dumping,
    Aborting,
}

/// Admits one dump at a time.
pub(crate) struct DumpManager {
    gate: Arc<RunGate>,
    phase: Mutex<Phase>,
    ended: Condvar,
}

/// One dump. The guest is paused until this is dropped.
pub(crate) struct DumpSession {
    manager: Arc<DumpManager>,
    stall_timeout: Duration,
}

impl DumpManager {
    pub(crate) fn new(gate: Arc<RunGate>) -> Arc<Self> {
        Arc::new(Self { gate, phase: Mutex::new(Phase::Idle), ended: Condvar::new() })
    }

    /// Pauses the guest without waiting for it to stop.
    pub(crate) fn begin(self: &Arc<Self>) -> Result<DumpSession, DumpError> {
        let mut phase = locked(&self.phase);
        if *phase != Phase::Idle {
            return Err(DumpError::InProgress);
        }
        // A teardown sets this reason before it calls `abort`, so it cannot miss a dump.
        if self.gate.is_closed_for(StopReason::End) {
            return Err(DumpError::Aborted);
        }
        *phase = Phase::Dumping;
        self.gate.close(StopReason::Dump);
        Ok(DumpSession { manager: Arc::clone(self), stall_timeout: STALL_TIMEOUT })
    }

    pub(crate) fn is_active(&self) -> bool {
        *locked(&self.phase) != Phase::Idle
    }

    /// Aborts any dump, and waits until it no longer uses the vCPUs or the memory. Each of its waits has a timeout.
    pub(crate) fn abort(&self) {
        let mut phase = locked(&self.phase);
        if *phase == Phase::Dumping {
            *phase = Phase::Aborting;
        }
        drop(self.ended.wait_while(phase, |phase| *phase == Phase::Aborting));
    }
}

impl DumpSession {
    pub(crate) fn run(self, parts: &MachineComponents, socket: &UnixStream) -> Result<(), DumpError> {
        parts.wait_parked()?;
        let vcpus = parts.run_on_vcpus(|_, vcpu, _| read_registers(vcpu))?;
        self.send(&vcpus.into_iter().collect::<Result<Vec<_>, _>>()?, &parts.memory, &parts.ram(), socket)
    }

    /// `ram` has the used part of each region.
    fn send(
        self,
        vcpus: &[VcpuRegisters],
        memory: &GuestMemory,
        ram: &[AddressRange],
        socket: &UnixStream,
    ) -> Result<(), DumpError> {
        socket.set_write_timeout(Some(ABORT_POLL_INTERVAL))?;
        let ranges: Vec<_> = ram.iter().map(|range| (range.base, range.size)).collect();
        self.write(socket, &elf::headers(vcpus, &ranges))?;
        memory.iter().zip(ram).try_for_each(|(region, range)| self.send_region(region, range.size, socket))
    }

    fn send_region(&self, region: &GuestRegion, bytes: u64, socket: &UnixStream) -> Result<(), DumpError> {
        let mut buffer = vec![0; CHUNK_BYTES];
        for first_page in (0..bytes / PAGE_BYTES).step_by(TABLE_PAGES) {
            // Reading untouched memory would allocate page tables for it.
            let mut touched = [u64::MAX; TABLE_PAGES / PAGES_PER_WORD];
            remove_untouched(region, first_page, &mut touched);
            for (offset, touched_bits) in (first_page * PAGE_BYTES..bytes).step_by(CHUNK_BYTES).zip(touched) {
                let chunk = &mut buffer[..CHUNK_BYTES.min((bytes - offset) as usize)];
                match touched_bits {
                    0 => chunk.fill(0),
                    _ => region.read_slice(chunk, MemoryRegionAddress(offset))?,
                }
                self.write(socket, chunk)?;
            }
        }
        Ok(())
    }

    fn write(&self, mut socket: &UnixStream, mut bytes: &[u8]) -> Result<(), DumpError> {
        let started = Instant::now();
        loop {
            if *locked(&self.manager.phase) == Phase::Aborting {
                return Err(DumpError::Aborted);
            }
            match socket.write(bytes) {
                Ok(count) if count == bytes.len() => return Ok(()),
                Ok(count) => bytes = &bytes[count..],
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(error) => return Err(error.into()),
            }
            if started.elapsed() >= self.stall_timeout {
                return Err(DumpError::Stalled);
            }
        }
    }
}

impl Drop for DumpSession {
    fn drop(&mut self) {
        let mut phase = locked(&self.manager.phase);
        self.manager.gate.open(StopReason::Dump);
        *phase = Phase::Idle;
        self.manager.ended.notify_all();
    }
}

fn read_registers(vcpu: &VcpuFd) -> Result<VcpuRegisters, DumpError> {
    let kernel_gs_base = msr::read(vcpu, &[MSR_KERNEL_GS_BASE])?.remove(&MSR_KERNEL_GS_BASE).unwrap_or(0);
    Ok(VcpuRegisters { general: vcpu.get_regs()?, special: vcpu.get_sregs()?, kernel_gs_base })
}
