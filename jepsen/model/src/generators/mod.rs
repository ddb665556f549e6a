//! One generator for each kind of command: a function from a state and a seed to the command's fields.

mod access;
mod backups;
mod draw;
mod faults;
mod host_devices;
mod hosts;
mod image_sources;
mod luns;
mod networks;
mod projects;
mod storage;
mod vm_imports;
mod vms;

use serde_json::Value;
use statemachine::command::{Actor, Request, TrafficCommand};

pub(crate) use self::backups::repository_fields;
pub(crate) use self::draw::GeneratorContext;
pub(crate) use self::hosts::join_candidate;
use crate::kinds;
use crate::world::World;

/// Who usually submits a command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    /// Any user. The command is safe on real hosts.
    Tenant,
    /// A site administrator. The command is safe on real hosts.
    Admin,
    /// A site administrator, in the simulation only: the command names an address, a path or a secret, or can disable
    /// the site.
    Infrastructure,
    /// The leader, unless the generator chooses a host.
    System,
}

pub(crate) struct Generator {
    pub kind: &'static str,
    pub sender: Sender,
    /// The relative frequency. It is high for commands that apply only to short-lived states.
    pub weight: u64,
    /// `None` if the state has no object for the command.
    pub fields: fn(&GeneratorContext<'_>) -> Option<Value>,
}

/// A row is `"Kind" Sender weight, variable = value, .. => fields;`, with the fields in the syntax of `json!`.
macro_rules! generators {
    ($draw:ident; $($kind:literal $sender:ident $weight:literal $(, $name:pat = $value:expr)* => $fields:tt;)*) => {
        #[allow(unused_variables, unused_parens, reason = "all rows have the same form")]
        pub(super) const GENERATORS: &[super::Generator] = &[$(super::Generator {
            kind: $kind,
            sender: super::Sender::$sender,
            weight: $weight,
            fields: |$draw| {
                $(let $name = $value;)*
                Some(serde_json::json!($fields))
            },
        },)*];
    };
}
use generators;

pub(crate) const AREAS: &[&[Generator]] = &[
    vms::GENERATORS,
    storage::GENERATORS,
    networks::GENERATORS,
    backups::GENERATORS,
    hosts::GENERATORS,
    access::GENERATORS,
    projects::GENERATORS,
    host_devices::GENERATORS,
    image_sources::GENERATORS,
    luns::GENERATORS,
    vm_imports::GENERATORS,
];

pub(crate) fn all() -> impl Iterator<Item = &'static Generator> {
    AREAS.iter().copied().flatten()
}

pub(crate) fn find(kind: &str) -> Option<&'static Generator> {
    all().find(|it| it.kind == kind)
}

impl Generator {
    pub(crate) fn is_safe_on_real_hosts(&self) -> bool {
        matches!(self.sender, Sender::Tenant | Sender::Admin)
    }

    pub(crate) fn generate(&self, world: &World, user: &str, seed: u64) -> Option<Request> {
        let actor =
            if self.sender == Sender::System { Actor::LeaderTask(world.leader()) } else { world.actor(user)? };
        let draw = GeneratorContext::new(world, self.kind, actor, seed);
        let mut fields = (self.fields)(&draw)?;
        if !world.is_real_site {
            faults::inject(&draw, &mut fields);
        }
        let mut command = kinds::build(self.kind, fields);
        // JSON hides secrets, so all others are empty.
        if let statemachine::Command::PasswordChange { new, .. } = &mut command {
            new.0 = draw.secret().to_vec();
        }
        // JSON has no `Some(None)`, which clears an option.
        if let statemachine::Command::Traffic(traffic) = &mut command
            && let TrafficCommand::OverlayChange { options, .. } = &mut **traffic
            && draw.one_in(4)
        {
            (options.router, options.outbound_addresses) = (Some(None), Some(None));
        }
        Some(world.request(draw.actor(), command))
    }
}
