//! Request and response types of Quorate's HTTP API, which hostd serves under `/v1`.
//!
//! This crate does no I/O. hostd and the clients share these types, so a field that one side omits is a compile error.
//!
//! - [`routes`]: the method, path and types of every route.
//! - [`problem`]: error responses (RFC 9457) and their HTTP statuses.
//! - [`write`](mod@write) and [`read`]: response envelopes. A write returns its seq, and a read the seq that it saw.
//! - [`status`], [`site`], [`cluster`], [`host`], [`vm`] with [`spec`], [`token`], [`digest`]: bodies by resource.
//!   Views are constructed from `State`, so that every client sees the same statuses. [`diff`]: the diff of two
//!   states.
//! - [`action`]: which actions a VM or host allows now, and why the others are unavailable.
//! - [`storage`]: domains, disks, snapshots, templates, pools, jobs. [`network`]: networks and their addresses.
//! - [`inventory`]: new clusters, quotas, and the metadata of VMs. [`search`]: the search language of lists.
//!   [`natural`]: their sort order.
//! - [`project`]: projects and their objects.
//! - [`task`]: one view of jobs, backups, migrations and the other long operations.
//! - [`transfer`]: the import and export of VMs.
//! - [`guest`]: guest agent requests.
//! - [`support`]: host diagnostics.
//! - [`sample`]: host measurements; [`usage`]: rates between two samples; [`chart`]: time series of those rates.
//! - [`event`]: the event stream; [`cursor`]: a position in it; [`webhook`]: its receivers; [`describe`]: its sentences.
//! - [`report`]: reports from the data warehouse; [`warehouse`]: the hosts that have one.
//! - [`rows`]: live table rows for user interfaces.
//! - [`session`]: browser sessions; [`users`]: users, roles and directories.
//! - [`token_text`] and [`secret`]: the text format of tokens, and wrappers that keep secrets out of logs.
//! - [`snapshot`]: the full state, for clients that fold the event stream.
//! - [`find`]: lookup of hosts and VMs by name or id; [`uuids`]: ids for systems that require UUIDs.
//!
//! Start reading at [`vm`], the largest resource, or at [`problem`].
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

pub mod action;
pub mod affinity;
pub mod annotations;
pub mod backup;
pub mod chart;
pub mod cluster;
pub mod credentials;
pub mod cursor;
pub mod data_center;
pub mod describe;
pub mod diff;
pub mod digest;
pub mod display;
pub mod event;
mod event_schema;
pub mod external_event;
pub mod failover;
pub mod find;
pub mod guest;
pub mod health;
pub mod host;
pub mod host_capability;
pub mod host_device;
pub mod instance_type;
pub mod inventory;
pub mod kernel_status;
pub mod natural;
pub mod network;
pub mod numa;
pub mod pool_member;
pub mod power_saving;
pub mod problem;
pub mod project;
pub mod rdp;
pub mod read;
pub mod reason;
#[cfg(test)]
mod redact_tests;
pub mod report;
pub mod role;
pub mod routes;
pub mod rows;
pub mod sample;
pub mod search;
pub mod secret;
mod sentence;
pub mod serial_log;
pub mod session;
pub mod simulation;
pub mod site;
pub mod site_certificate;
pub mod site_import;
pub mod snapshot;
pub mod spec;
pub mod status;
pub mod storage;
pub mod support;
pub mod task;
pub mod time;
pub mod token;
pub mod token_text;
pub mod top;
pub mod transfer;
pub mod update;
pub mod usage;
pub mod users;
pub mod uuids;
pub mod vm;
pub mod vm_details;
pub mod warehouse;
pub mod webhook;
pub mod write;

pub use cursor::Cursor;
pub use problem::Problem;
pub use secret::{Secret, SecretText};
pub use token_text::{ApiToken, JoinToken};

/// QUIC for Raft on udp, HTTPS for the API on tcp.
pub const PORT: u16 = 7443;
/// The Unix socket on which hostd serves the local root user.
pub const DEFAULT_SOCKET: &str = "/run/quorate/hostd.sock";
/// Maximum size of a request body. A VM with the maximum number of disks needs less than a tenth of it.
pub const MAX_BODY_BYTES: usize = 256 * 1024;

/// A write that is retried with the same key and body gets the original response.
pub const IDEMPOTENCY_KEY_HEADER: &str = "idempotency-key";
/// Field in the body of a write. If `true`, nothing changes and the response lists the events that the write would
/// cause.
pub const DRY_RUN: &str = "dry_run";
/// Header of every response: the seq that the responding host had applied.
pub const APPLIED_SEQ_HEADER: &str = "quorate-applied-seq";
/// Header of any request: the seq that the host must have applied before it serves the request, or [`LATEST_SEQ`].
pub const MIN_SEQ_HEADER: &str = "quorate-min-seq";
/// As the value of [`MIN_SEQ_HEADER`]: every write that was acknowledged before the request arrived.
pub const LATEST_SEQ: &str = "latest";
/// Header of a write by ID: the names under which the client knows the objects, as `vms/ID=NAME,disks/ID=NAME` with
/// percent-encoded names.
pub const EXPECTED_NAMES_HEADER: &str = "quorate-expected-names";
/// Value of `Upgrade:` for `GET /v1/vms/{id}/console`; raw bytes in both directions follow.
pub const CONSOLE_PROTOCOL: &str = "quorate-console";
/// Values of `Upgrade:` for the graphical (VNC) console and for a screenshot.
pub const VNC_PROTOCOL: &str = "quorate-screen";
pub const SCREENSHOT_PROTOCOL: &str = "quorate-picture";
/// Value of `Upgrade:` for `GET /v1/vms/{id}/ports/{port}`; the bytes of a TCP connection follow.
pub const PORT_PROTOCOL: &str = "quorate-tcp";
/// Media type of a [`Problem`].
pub const PROBLEM_MEDIA_TYPE: &str = "application/problem+json";
