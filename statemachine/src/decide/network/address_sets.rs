//! The address sets of the site.

use std::cell::LazyCell;

use ipnet::IpNet;

use crate::decide::{Context, Decided, validate};
use crate::event::{AddressSetDefined, AddressSetRemoved};
use crate::names;
use crate::network::{AddressSet, FilterRule};
use crate::reasons;
use crate::rejection::Rejection;

pub(super) fn create(context: &Context<'_>, name: &str, addresses: &[IpNet]) -> Result<Decided, Rejection> {
    check_name(name)?;
    if context.state.address_sets.get(name).is_some() {
        return Err(invalid(reasons::address_set_exists(&name)));
    }
    if context.state.address_sets.len() >= AddressSet::MAX {
        return Err(invalid(reasons::site_limit(&AddressSet::MAX)));
    }
    define(context, name, AddressSet::default(), addresses)
}

pub(super) fn change(context: &Context<'_>, name: &str, add: &[IpNet], remove: &[IpNet]) -> Result<Decided, Rejection> {
    let current = find_address_set(context, name)?;
    let mut set = current.clone();
    for address in remove {
        if !current.addresses.contains(address) {
            return Err(invalid(reasons::address_set_entry_missing(&name, &address)));
        }
        set.addresses.remove(address);
    }
    define(context, name, set, add)
}

pub(super) fn remove(context: &Context<'_>, name: &str) -> Result<Decided, Rejection> {
    find_address_set(context, name)?;
    Ok(Decided::one(AddressSetRemoved { name: name.to_owned() }))
}

/// A set that the requester may not read gives the same error as a missing one.
pub(super) fn check_usable(context: &Context<'_>, rules: &[FilterRule]) -> Result<(), Rejection> {
    // It takes a pass over all VMs.
    let visible =
        LazyCell::new(|| context.roles_unless_site_admin().map(|roles| roles.visible_address_sets(context.state)));
    for name in rules.iter().filter_map(|rule| rule.address_set.as_ref()) {
        find_address_set(context, name)?;
        if visible.as_ref().is_some_and(|visible| !visible.contains(name)) {
            return Err(invalid(reasons::address_set_unknown(name)));
        }
    }
    Ok(())
}

pub(super) fn check_name(name: &str) -> Result<(), Rejection> {
    names::check_network(name).map_err(|why| validate::invalid("address set name", why))
}

fn find_address_set<'a>(context: &Context<'a>, name: &str) -> Result<&'a AddressSet, Rejection> {
    check_name(name)?;
    context.state.address_sets.get(name).ok_or_else(|| invalid(reasons::address_set_unknown(&name)))
}

fn define(
    context: &Context<'_>,
    name: &str,
    mut definition: AddressSet,
    new_addresses: &[IpNet],
) -> Result<Decided, Rejection> {
    for address in new_addresses {
        if address.trunc() != *address {
            return Err(invalid(reasons::rule_range_has_host_bits(&address.addr(), &address.trunc())));
        }
        definition.addresses.insert(*address);
        if definition.addresses.len() > AddressSet::MAX_ADDRESSES {
            return Err(invalid(reasons::address_set_full(&name, &AddressSet::MAX_ADDRESSES)));
        }
    }
    Ok(match context.state.address_sets.get(name) == Some(&definition) {
        true => Decided::nothing(),
        false => Decided::one(AddressSetDefined { name: name.to_owned(), definition }),
    })
}

fn invalid(why: String) -> Rejection {
    validate::invalid("address set", why)
}
