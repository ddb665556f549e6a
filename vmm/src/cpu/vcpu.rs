//! The vCPU thread's run loop: enter the guest, handle the VM exit, repeat.
//!
//! Before each entry the thread passes the run gate and checks the lease deadline, and a per-thread timer forces an
//! exit at the deadline. The lease is therefore enforced even if every other thread hangs (docs/design/hazards.md,
//! *hung thread*). For the same reason nothing called from here may block: devices only update registers, fill rings
//! and write to eventfds.

use std::fmt::Write as _;
use std::sync::Arc;

use kvm_bindings::{CpuId, KVM_RUN_X86_SMM};
use kvm_ioctls::{VcpuExit, VcpuFd};
use vmm_control::PanicKind;

use super::gate::{GateDecision, RunGate};
use super::hyperv;
use super::work::WorkQueue;
use crate::bus::{MmioBus, PioBus};
use crate::incident::PanicSink;
use crate::lease::Lease;
use crate::machine::layout::AddressRange;
use crate::metrics::ExitCounters;
use crate::sys::ImmediateExit;

/// An event that a vCPU reports to the machine's owner. Each one ends the current machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VcpuEvent {
    /// Triple fault, or KVM's reset event.
    Reset,
    PowerOff,
    /// KVM cannot continue. Holds a description with a register dump.
    Fault(String),
}

/// Receives vCPU events. Implementations must not block.
pub trait VcpuEvents: Send + Sync {
    fn report(&self, event: VcpuEvent);
}

/// What all vCPUs of a machine share.
pub struct Shared {
    pub pio: Arc<PioBus>,
    pub mmio: Arc<MmioBus>,
    /// The bus that a vCPU in system management mode (SMM) tries before `mmio`.
    pub smm_mmio: Option<Arc<MmioBus>>,
    /// Memory that is visible only in SMM.
    pub smram: Option<AddressRange>,
    pub gate: Arc<RunGate>,
    pub lease: Arc<Lease>,
    pub events: Arc<dyn VcpuEvents>,
    pub panics: Arc<dyn PanicSink>,
    pub exits: Arc<ExitCounters>,
    pub work_queue: WorkQueue,
}

impl Shared {
    fn mmio_read(&self, in_smm: bool, address: u64, data: &mut [u8]) {
        let smm_bus = self.smm_mmio.as_ref().filter(|_| in_smm);
        if !smm_bus.is_some_and(|bus| bus.read(address, data)) {
            self.mmio.read(address, data);
        }
    }

    fn mmio_write(&self, in_smm: bool, address: u64, data: &[u8]) {
        let smm_bus = self.smm_mmio.as_ref().filter(|_| in_smm);
        if !smm_bus.is_some_and(|bus| bus.write(address, data)) {
            self.mmio.write(address, data);
        }
    }
}

pub struct Vcpu {
    index: u16,
    fd: VcpuFd,
    /// The CPUID that was set on this vCPU.
    cpuid: CpuId,
    shared: Arc<Shared>,
}

/// What to do after an exit.
enum ExitAction {
    /// KVM has a pending access to complete.
    Reenter,
    /// The guest is at an instruction boundary.
    Idle,
    Report(VcpuEvent),
}

/// Maximum of exits for one instruction. KVM splits a wide access into pieces of eight bytes.
const MAX_PENDING_IO_EXITS: usize = 64;

impl Vcpu {
    pub fn new(index: u16, fd: VcpuFd, cpuid: CpuId, shared: Arc<Shared>) -> Self {
        Self { index, fd, cpuid, shared }
    }

    pub fn index(&self) -> u16 {
        self.index
    }

    /// The vCPU descriptor, for use before its thread starts.
    pub fn fd(&self) -> &VcpuFd {
        &self.fd
    }

    pub fn cpuid(&self) -> &CpuId {
        &self.cpuid
    }

    /// Replaces the CPUID that is passed to later work items as this vCPU's.
    pub fn set_cpuid(&mut self, cpuid: CpuId) {
        self.cpuid = cpuid;
    }

    /// Runs the vCPU until `StopReason::End` is set. `ready` is called once the thread can be stopped.
    pub fn run(mut self, on_ready: impl FnOnce()) {
        let gate = Arc::clone(&self.shared.gate);
        let flag: *mut u8 = &mut self.fd.get_kvm_run().immediate_exit;
        // SAFETY: the byte is in the vCPU's mapping, which `self.fd` keeps alive until this function returns, and only
        // this thread runs the vCPU.
        let immediate = unsafe { ImmediateExit::install(flag) };
        let registration = gate.register_vcpu();
        let timer = match self.shared.lease.register_vcpu_timer() {
            Ok(timer) => timer,
            Err(error) => {
                // Without its timer the vCPU must not run: nothing would stop it at the deadline.
                let message = format!("vCPU {}: cannot arm the lease timer: {error}", self.index);
                self.shared.events.report(VcpuEvent::Fault(message));
                on_ready();
                return;
            }
        };
        on_ready();
        loop {
            immediate.clear();
            // From here on a kick makes KVM_RUN return at once.
            match registration.wait_at_gate() {
                GateDecision::End => break,
                GateDecision::Enter if registration.take_pause_flag() => {
                    // Notify the guest that it was paused, or its watchdog treats the elapsed time as a lockup. Fails
                    // harmlessly if the guest does not use kvmclock.
                    let _ = self.fd.kvmclock_ctrl();
                }
                GateDecision::Enter => {}
                GateDecision::RunQueuedWork => {
                    self.run_queued_work(&immediate);
                    continue;
                }
            }
            if self.shared.lease.is_past_deadline() {
                self.shared.lease.expire();
                continue;
            }
            let action = self.enter();
            self.report(action);
        }
        drop(timer);
    }

    fn report(&self, action: ExitAction) {
        if let ExitAction::Report(event) = action {
            self.shared.events.report(event);
            // Keep this vCPU out of the guest until the owner tears the machine down.
            self.shared.gate.close(super::gate::StopReason::End);
        }
    }

    /// Lets KVM complete any pending I/O access without running the guest, then runs the queued work. The result of a
    /// device read is in the vCPU state only after that.
    fn run_queued_work(&mut self, immediate: &ImmediateExit) {
        let Some(work) = self.shared.work_queue.take(self.index) else {
            return;
        };
        for _ in 0..MAX_PENDING_IO_EXITS {
            immediate.set();
            match self.enter() {
                ExitAction::Reenter => {}
                ExitAction::Idle => break,
                event @ ExitAction::Report(_) => return self.report(event),
            }
        }
        work(&self.fd, &self.cpuid);
    }

    fn enter(&mut self) -> ExitAction {
        let exits = &self.shared.exits;
        // String I/O transfers several elements to one port; the element size is in `kvm_run`.
        let run: *mut kvm_bindings::kvm_run = self.fd.get_kvm_run();
        let fault = match self.fd.run() {
            Ok(VcpuExit::IoOut(port, data)) => {
                exits.port.add(1);
                // SAFETY: the exit is an I/O exit, so `io` is the live member; the mapping lives as long as `self.fd`.
                let size = unsafe { (*run).__bindgen_anon_1.io.size };
                for element in data.chunks(usize::from(size.max(1))) {
                    self.shared.pio.write(port, element);
                }
                return ExitAction::Reenter;
            }
            Ok(VcpuExit::IoIn(port, data)) => {
                exits.port.add(1);
                // SAFETY: as above.
                let size = unsafe { (*run).__bindgen_anon_1.io.size };
                for element in data.chunks_mut(usize::from(size.max(1))) {
                    self.shared.pio.read(port, element);
                }
                return ExitAction::Reenter;
            }
            Ok(VcpuExit::MmioRead(address, data)) => {
                exits.memory.add(1);
                // SAFETY: the mapping lives as long as `self.fd`.
                let in_smm = u32::from(unsafe { (*run).flags }) & KVM_RUN_X86_SMM != 0;
                self.shared.mmio_read(in_smm, address, data);
                return ExitAction::Reenter;
            }
            Ok(VcpuExit::MmioWrite(address, data)) => {
                exits.memory.add(1);
                // SAFETY: as above.
                let in_smm = u32::from(unsafe { (*run).flags }) & KVM_RUN_X86_SMM != 0;
                self.shared.mmio_write(in_smm, address, data);
                return ExitAction::Reenter;
            }
            Ok(VcpuExit::Intr | VcpuExit::IrqWindowOpen | VcpuExit::Hlt) => {
                exits.interrupted.add(1);
                return ExitAction::Idle;
            }
            Ok(VcpuExit::Shutdown) => return ExitAction::Report(VcpuEvent::Reset),
            Ok(VcpuExit::SystemEvent(kind, _)) => match kind {
                kvm_bindings::KVM_SYSTEM_EVENT_RESET => return ExitAction::Report(VcpuEvent::Reset),
                kvm_bindings::KVM_SYSTEM_EVENT_SHUTDOWN => {
                    return ExitAction::Report(VcpuEvent::PowerOff);
                }
                // Windows has written its bug check code to the Hyper-V crash MSRs.
                kvm_bindings::KVM_SYSTEM_EVENT_CRASH => {
                    self.shared.panics.panicked(PanicKind::Panicked);
                    return ExitAction::Reenter;
                }
                other => format!("unexpected KVM system event {other}"),
            },
            Ok(VcpuExit::Hyperv) => {
                // SAFETY: this is a Hyper-V exit, so `hyperv` is the live member.
                let exit = unsafe { &mut (*run).__bindgen_anon_1.hyperv };
                // KVM writes SynIC messages in the vCPU's current mode, which may be the firmware's SMM.
                let reaches_firmware = self.shared.smram.is_some_and(|memory| hyperv::has_synic_page_in(exit, memory));
                if !reaches_firmware {
                    hyperv::reject_hypercall(exit);
                    return ExitAction::Reenter;
                }
                "the guest placed a Hyper-V SynIC page in the firmware's SMRAM".to_owned()
            }
            Ok(VcpuExit::InternalError) => {
                // SAFETY: the exit is an internal error, so `internal` is the live member.
                let internal = unsafe { (*run).__bindgen_anon_1.internal };
                let data_len = (internal.ndata as usize).min(internal.data.len());
                format!(
                    "KVM cannot execute the guest (internal error {}, data {:x?})",
                    internal.suberror,
                    &internal.data[..data_len]
                )
            }
            Ok(VcpuExit::FailEntry(reason, cpu)) => {
                format!("VM entry failed (reason {reason:#x}, host CPU {cpu})")
            }
            Ok(other) => format!("unhandled KVM exit: {other:?}"),
            Err(error) => match error.errno() {
                libc::EINTR | libc::EAGAIN => {
                    exits.interrupted.add(1);
                    return ExitAction::Idle;
                }
                _ => format!("KVM cannot run the guest: {error}"),
            },
        };
        exits.faults.add(1);
        ExitAction::Report(VcpuEvent::Fault(self.describe_fault(&fault)))
    }

    /// The fault with this vCPU's registers, for the log and the exit report.
    fn describe_fault(&self, fault: &str) -> String {
        let mut text = format!("vCPU {}: {fault}", self.index);
        match (self.fd.get_regs(), self.fd.get_sregs()) {
            (Ok(r), Ok(s)) => {
                // Writing to a String cannot fail.
                let _ = write!(
                    text,
                    "\nrip={:016x} rsp={:016x} rflags={:08x} cs={:04x} ss={:04x}\n\
                     rax={:016x} rbx={:016x} rcx={:016x} rdx={:016x}\n\
                     rsi={:016x} rdi={:016x} rbp={:016x} r8 ={:016x}\n\
                     r9 ={:016x} r10={:016x} r11={:016x} r12={:016x}\n\
                     r13={:016x} r14={:016x} r15={:016x}\n\
                     cr0={:016x} cr2={:016x} cr3={:016x} cr4={:016x} efer={:x}",
                    r.rip,
                    r.rsp,
                    r.rflags,
                    s.cs.selector,
                    s.ss.selector,
                    r.rax,
                    r.rbx,
                    r.rcx,
                    r.rdx,
                    r.rsi,
                    r.rdi,
                    r.rbp,
                    r.r8,
                    r.r9,
                    r.r10,
                    r.r11,
                    r.r12,
                    r.r13,
                    r.r14,
                    r.r15,
                    s.cr0,
                    s.cr2,
                    s.cr3,
                    s.cr4,
                    s.efer,
                );
            }
            (Err(error), _) | (_, Err(error)) => {
                let _ = write!(text, "\n(cannot read the registers: {error})");
            }
        }
        text
    }
}
