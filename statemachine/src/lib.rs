//! The pure core of Quorate: the replicated state of a site, and every rule that changes it.
//!
//! Nothing here does I/O, reads a clock or awaits. The data flow (docs/design/state.md):
//!
//! ```text
//! Command --decide--> [Event] --seal--> Batch --(log)--> Fold::apply --evolve--> State
//! ```
//!
//! - [`command`]: user requests and host reports.
//! - [`mod@decide`]: validation. Turns a command into events or a [`rejection::Rejection`]. Runs on the leader only.
//! - [`reasons`]: the code, parameters and English template of each translatable reason.
//! - [`event`]: the append-only, versioned events; [`batch`]: the events of one command, encoded and hash-chained.
//! - [`mod@evolve`]: applies an event to [`state::State`]. Total and infallible, with no validation. Runs on every
//!   host.
//! - [`fold`]: the state with the head of the chain; compare-and-append.
//! - [`scheduler`]: filters, weights, rank sum, and the explanation that `quorate vm why` prints.
//! - [`first_boot`]: builds the cloud-init seed from a definition. The VM spec itself is in the crate `guest`.
//! - [`entity`]: the kinds of objects; [`redact`]: the secrets in values, which clients must not receive.
//! - [`names`]: naming rules for hosts, VMs and devices.
//! - [`fencing`]: the evidence that an unreachable host runs no guests, and the obstacles to getting it.
//! - [`evacuation`]: how guests leave a host in maintenance, and what blocks them.
//! - [`migration_slots`]: the limits on concurrent migrations.
//! - [`storage`]: domains, disks, snapshots, templates, and storage jobs.
//! - [`backup`]: repositories, backup schedules, and backup tasks.
//! - [`network`]: guest networks, addresses, and the entries that each host programs for them.
//! - [`project`]: the owners of objects, and what each may use.
//! - [`quota`]: the limits of projects, and their usage.
//! - [`references`]: which object refers to which, and what deleting or moving one does.
//! - [`planner`]: the commands that leader tasks must submit, as a function of the state.
//! - [`power_saving`]: which idle hosts are powered off, and when they are powered on again.
//! - [`simulation`]: simulates a host failure or maintenance with the same rules.
//! - [`invariants`]: R2, R3, S1, S2, N1, E2 as functions, shared by tests, fuzzing and the simulation.
//! - [`view`]: user-visible statuses, derived from the state (`Unknown` is never an event).
//! - [`codec`]: the binary encoding.
//!
//! Start reading at [`decide::decide`].
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod backup;
pub mod batch;
pub mod codec;
mod collect;
pub mod command;
pub mod decide;
pub mod digest;
pub mod entity;
pub mod evacuation;
pub mod event;
pub mod evolve;
pub mod fencing;
pub mod first_boot;
pub mod fold;
pub mod ids;
pub mod invariants;
pub mod migration_slots;
pub mod mutant;
pub mod names;
pub mod network;
pub mod planner;
pub mod power_saving;
pub mod project;
pub mod quota;
pub mod reasons;
pub mod redact;
pub mod references;
pub mod rejection;
pub mod resize;
pub mod scheduler;
pub mod settings;
pub mod simulation;
pub mod stamp;
pub mod state;
pub mod storage;
pub mod upgrade;
pub mod view;

pub use batch::Batch;
pub use command::Command;
pub use event::Event;
pub use fold::Fold;
pub use ids::{AffinityGroupId, BootId, ClusterId, DataCenterId, Epoch, HostId, ProjectId, Seq, SiteId, TokenId, VmId};
pub use rejection::Rejection;
pub use stamp::Stamp;
pub use state::State;
