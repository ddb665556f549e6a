//! Command validation: turns a request and the current state into events, or into a rejection.
//!
//! The rules are pure functions that only the leader runs. The log stores the events, so replay never runs them again.
//! Each command family has a module: [`site`], [`host`], [`vm`], [`migration`], [`suspension`], ... [`permission`] does
//! authorization, and [`validate`] validates names, paths and sizes. Start at `commands.rs`, which has a row for each
//! command.

mod affinity;
mod annotations;
mod audit;
mod auth;
mod chosen_id;
mod cluster;
mod commands;
mod composite;
mod context;
mod custom_role;
mod data_center;
mod devices;
mod directory_sync;
mod external_event;
mod fencing;
mod host;
mod host_capability;
mod host_device;
mod instance_type;
mod metadata;
mod migration;
mod min_level;
mod network;
mod path_binding;
mod permission;
mod pinning;
mod pool_member;
mod power;
mod power_saving;
mod project;
mod quota;
mod reboot;
mod recover;
mod references;
mod release;
mod resize;
mod run_once;
mod session;
mod shutdown;
mod site;
mod site_restore;
mod size_limit;
mod spm;
mod storage;
mod suspension;
mod table;
mod upgrade;
mod users;
mod validate;
mod vm;
mod vm_import;
mod webhook;

pub use self::affinity::check_scheduling;
pub use self::host::HOSTS_MAX;
pub use self::metadata::changed_metadata;
pub(crate) use self::metadata::check_comment;
pub use self::min_level::MIN_FEATURE_LEVEL;
pub use self::network::addresses::address_problem;
pub use self::permission::{Right, Role};
pub use self::site::FEATURE_LEVEL;
pub(crate) use self::site::limits_feature_level;
pub use self::site_restore::SiteRestore;
pub use self::validate::document::CheckedDocument;

use self::context::Context;
use crate::command::{Command, IdempotencyKey, Request};
use crate::event::Event;
use crate::ids::Seq;
use crate::reasons;
use crate::rejection::Rejection;
use crate::stamp::Stamp;
use crate::state::{Created, State};

/// The events of an accepted request. Empty if the state already matches the request.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Decided {
    pub events: Vec<Event>,
    pub created: Option<Created>,
}

impl Decided {
    fn nothing() -> Decided {
        Decided::default()
    }

    fn one(event: impl Into<Event>) -> Decided {
        // Not generic, so that it is compiled once.
        #[inline(never)]
        fn inner(event: Event) -> Decided {
            Decided { events: vec![event], created: None }
        }
        inner(event.into())
    }

    fn many(events: Vec<Event>) -> Decided {
        Decided { events, created: None }
    }

    fn with_created(mut self, created: Created) -> Decided {
        self.created = Some(created);
        self
    }
}

/// Decides `request` as batch `seq` at `stamp`.
pub fn decide(state: &State, request: &Request, seq: Seq, stamp: Stamp) -> Result<Decided, Rejection> {
    let context = Context {
        state,
        request,
        seq,
        stamp,
        preflight_failures: &[],
        chosen_id: None,
        project: None,
        encrypts_new_disks: false,
    };
    decide_with_context(context)
}

fn decide_with_context(context: Context<'_>) -> Result<Decided, Rejection> {
    let Context { state, request, .. } = context;
    check_idempotency_key(request)?;
    let context = Context { project: project::selection::resolve(&context)?, ..context };
    match (state.site.is_some(), matches!(request.command, Command::SiteInit { .. })) {
        (false, false) => return Err(Rejection::NotInitialised),
        (true, true) => return Err(Rejection::AlreadyInitialised),
        (true, false) | (false, true) => permission::check(&context)?,
    }
    min_level::check(&context)?;
    let mut decided = commands::dispatch(&context, &request.command)?;
    if composite::is_composite(&request.command) {
        // Its parts have passed the steps below, some of which add events.
        return Ok(decided);
    }
    references::check(&context, &decided.events)?;
    storage::disk_settings::check_delete_protection(&context, &decided.events)?;
    storage::backup::drill::check_isolation(&context, &decided.events)?;
    storage::mirror::end_job_with_migration(&context, &mut decided.events);
    project::ownership::append_owner_events(&context, &mut decided.events);
    project::placement::check(&context, &decided.events)?;
    network::addresses::reconcile(&context, &mut decided.events)?;
    network::topology::check(&context, &decided.events)?;
    storage::direct_lun::check_events(&context, &decided.events)?;
    storage::passthrough::check_events(&context, &decided.events)?;
    host_device::check::check_events(&context, &decided.events)?;
    storage::backup::standby::check_events(&context, &decided.events)?;
    vm_import::check_events(&context, &decided.events)?;
    size_limit::check(state, &request.command, &decided.events)?;
    quota::check(&context, &decided.events)?;
    data_center::check(&context, &decided.events)?;
    storage::record_job_owner(&context, &mut decided.events);
    users::revoke_limited_tokens(&context, &mut decided.events);
    let activated = decided.events.iter().filter_map(|event| match event {
        Event::FeatureLevelActivated(activated) => Some(activated.level),
        _ => None,
    });
    let level = activated.max().unwrap_or_else(|| context.feature_level());
    match decided.events.iter().map(Event::feature_level).max() {
        Some(needed) if needed > level => Err(Rejection::FeatureLevel { needed, level }),
        _ => Ok(decided),
    }
}

fn check_idempotency_key(request: &Request) -> Result<(), Rejection> {
    let Some(idempotency) = &request.idempotency else { return Ok(()) };
    if idempotency.key.is_empty() || idempotency.key.len() > IdempotencyKey::MAX_LEN {
        return Err(validate::invalid("idempotency key", reasons::byte_length_out_of_range(&IdempotencyKey::MAX_LEN)));
    }
    Ok(())
}
