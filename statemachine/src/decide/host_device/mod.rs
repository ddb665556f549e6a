//! Host devices (ADR 70): the reports of hosts, device mappings, the bookings of guests, and a check of every command's
//! result.

pub(super) mod booking;
pub(super) mod check;
mod inventory;
mod mapping;

use super::table::command_table;
use super::{Context, Decided};
use crate::command::HostDeviceCommand;
use crate::rejection::Rejection;

command_table! {
    pub(super) fn dispatch(context: &Context<'_>, &HostDeviceCommand) -> Result<Decided, Rejection>;

    Report { host, boot, devices }: level 13, role Host(*host) => inventory::report(context, *host, *boot, devices);
    SetVfCount { host, address, count }: level 13, role Admin
        => inventory::set_vf_count(context, *host, address, *count);
    CreateMapping { name, change }: level 13, role Admin => mapping::create(context, name, change);
    ChangeMapping { name, change }: level 13, role Admin => mapping::change(context, name, change);
    DeleteMapping { name }: level 13, role Admin => mapping::delete(context, name);
    SetVfProfile { network, profile, mapping }: level 13, role Admin
        => mapping::set_vf_profile(context, network, profile, mapping);
}
