//! Guest vCPUs: their features ([`model`], [`cpuid`], [`msr`], and [`hyperv`] for Windows), initial registers
//! ([`regs`]) and threads ([`vcpu`]).
//!
//! All vCPU threads pass one gate ([`gate`]) before each guest entry, and run queued work ([`work`]) while parked at
//! it. [`report`] describes the host's CPU capabilities to the cluster.

mod amx;
pub mod cpuid;
mod features;
pub mod gate;
pub mod hyperv;
pub mod leaves;
pub mod model;
pub mod msr;
pub mod regs;
pub mod report;
pub mod shadow_stack;
pub mod sregs;
pub mod vcpu;
pub mod work;

#[cfg(test)]
mod cpuid_tests;
#[cfg(test)]
mod generation_tests;
#[cfg(test)]
mod hyperv_tests;
#[cfg(test)]
pub(crate) mod model_tests;
#[cfg(test)]
mod server_tests;
