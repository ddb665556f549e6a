//! The pure core of Quorate: what the cluster believes, and every rule about it.
//!
//! Nothing here does I/O, reads a clock or awaits. The path of data (docs/design/state.md):
//!
//! ```text
//! Command --decide--> [Event] --seal--> Batch --(log)--> Fold::apply --evolve--> State
//! ```
//!
//! - [`command`]: what somebody wants, or what a host saw.
//! - [`mod@decide`]: the rules. A command becomes events, or a [`rejection::Rejection`] in words. Leader only.
//! - [`event`]: what was decided, append-only and versioned; [`batch`]: one command's events, sealed and chained.
//! - [`mod@evolve`]: how an event changes [`state::State`]. Total, no rules, cannot fail. Every host.
//! - [`fold`]: state + head of the chain: compare-and-append.
//! - [`scheduler`]: filters, weights, rank sum, and the explanation that `quorate why` prints.
//! - [`first_boot`]: the seed of cloud-init, from a definition. What a guest is made of is the crate `guest`.
//! - [`names`]: what hosts, VMs and their devices may be called.
//! - [`fencing`]: what can prove that a lost host runs nothing, and why it does not.
//! - [`evacuation`]: how guests leave a host in maintenance, and what keeps those that stay.
//! - [`storage`]: domains, disks, snapshots, templates, and the jobs that work on them.
//! - [`planner`]: the commands that the leader's duties owe the cluster, as a function of the state.
//! - [`rehearsal`]: what would become of guests if a host were lost, by the same rules.
//! - [`invariants`]: R2, R3, S1, S2, E2 as functions, shared by tests, fuzzing and the simulation.
//! - [`view`]: statuses that users see, folded from facts (`Unknown` is never an event).
//! - [`codec`]: the one place that knows the encoding.
//!
//! Start reading at [`decide::decide`].

pub mod batch;
pub mod codec;
pub mod command;
pub mod decide;
pub mod digest;
pub mod evacuation;
pub mod event;
pub mod evolve;
pub mod fencing;
pub mod first_boot;
pub mod fold;
pub mod ids;
pub mod invariants;
pub mod mutant;
pub mod names;
pub mod planner;
pub mod rehearsal;
pub mod rejection;
pub mod scheduler;
pub mod stamp;
pub mod state;
pub mod storage;
pub mod upgrade;
pub mod view;

pub use batch::Batch;
pub use command::Command;
pub use event::Event;
pub use fold::Fold;
pub use ids::{AffinityGroupId, BootId, ClusterId, DataCenterId, Epoch, HostId, Seq, SiteId, TokenId, VmId};
pub use rejection::Rejection;
pub use stamp::Stamp;
pub use state::State;
