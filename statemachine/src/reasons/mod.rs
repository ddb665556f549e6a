//! The translatable reasons of rejections, failures and waits (ADR 60).
//!
//! A row of a table is the only definition of a reason: its code, its parameters and its English template. A rule gets
//! its text from the row's function or constant. Hosts exchange and store only that text, and [`params`] recovers the
//! code and the parameters from it. `portal/tests/reasons.test.ts` requires a translation for each row.

/// Defines a constant for each `NAME = "text";` and a function for each `name(parameter: Kind) = "template";`. The name
/// in kebab case is the code, which is part of the API.
macro_rules! reasons {
    (@item $name:ident $text:literal) => {
        pub const $name: &str = $text;
    };
    (@item $name:ident $text:literal $($parameter:ident)+) => {
        pub fn $name($($parameter: &dyn std::fmt::Display),+) -> String {
            format!($text, $($parameter = $parameter),+)
        }
    };
    ($($name:ident $(($($parameter:ident: $kind:ident),+))? = $text:literal;)+) => {
        $(reasons!(@item $name $text $($($parameter)+)?);)+

        pub(super) static TABLE: &[super::Definition] = &[$(super::Definition {
            name: stringify!($name),
            template: $text,
            parameters: &[$($((stringify!($parameter), super::ParameterKind::$kind)),+)?],
        }),+];
    };
}

mod backup;
mod ceph;
mod earlier_wordings;
mod encryption;
mod host;
mod host_device;
mod image_source;
mod lun;
mod network;
mod network_paths;
mod network_topology;
mod parse;
mod passthrough;
mod path_binding;
mod placement;
mod power_saving;
mod project;
mod references;
mod request;
mod reservation;
mod resize;
mod storage;
#[cfg(test)]
mod tests;
mod vm;
mod vm_import;

pub use self::backup::*;
pub use self::ceph::*;
pub use self::encryption::*;
pub use self::host::*;
pub use self::host_device::*;
pub use self::image_source::*;
pub use self::lun::*;
pub use self::network::*;
pub use self::network_paths::*;
pub use self::network_topology::*;
pub use self::parse::params;
pub use self::passthrough::*;
pub use self::path_binding::*;
pub use self::placement::*;
pub use self::power_saving::*;
pub use self::project::*;
pub use self::references::*;
pub use self::request::*;
pub use self::reservation::*;
pub use self::resize::*;
pub use self::storage::*;
pub use self::vm::*;
pub use self::vm_import::*;

struct Definition {
    name: &'static str,
    template: &'static str,
    parameters: &'static [(&'static str, ParameterKind)],
}

impl Definition {
    /// The current template, and then the earlier ones.
    fn templates(&self) -> impl Iterator<Item = &'static str> {
        let earlier = earlier_wordings::EARLIER_WORDINGS.iter().filter(|(name, _)| *name == self.name);
        std::iter::once(self.template).chain(earlier.map(|(_, template)| *template))
    }

    fn code(&self) -> String {
        self.name.to_ascii_lowercase().replace('_', "-")
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ParameterKind {
    /// A name or a number, without spaces.
    Word,
    /// A list or a user's text, which is never parsed as a reason. Pass it in double quotes if it may contain `; `.
    Text,
    /// Another reason.
    Reason,
    /// Another reason or an unknown text, such as an error of the OS.
    Cause,
}

fn definitions() -> impl Iterator<Item = &'static Definition> {
    [
        backup::TABLE,
        ceph::TABLE,
        encryption::TABLE,
        host::TABLE,
        host_device::TABLE,
        image_source::TABLE,
        lun::TABLE,
        network::TABLE,
        network_paths::TABLE,
        network_topology::TABLE,
        passthrough::TABLE,
        path_binding::TABLE,
        placement::TABLE,
        power_saving::TABLE,
        project::TABLE,
        references::TABLE,
        request::TABLE,
        reservation::TABLE,
        resize::TABLE,
        storage::TABLE,
        vm::TABLE,
        vm_import::TABLE,
    ]
    .into_iter()
    .flatten()
}
