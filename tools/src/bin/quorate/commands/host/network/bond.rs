//! The bond options in a definition of `quorate host network set`, which have the kernel's names.

use statemachine::network::{ArpValidate, BondHashPolicy, BondOptions, BondingMode, LacpRate, PrimaryReselect};

/// Returns whether `key` is a bond option. ifupdown writes these names with hyphens.
pub(crate) fn try_set_bond_option(bond: &mut BondOptions, key: &str, value: &str) -> Result<bool, String> {
    let number = || value.parse::<u32>().map_err(|_| format!("{key}={value} is not a whole number; omit any unit"));
    let was_set = match key.replace('-', "_").as_str() {
        "mode" => bond.mode.replace(parse_mode(value)?).is_some(),
        "miimon" => bond.miimon.replace(number()?).is_some(),
        "updelay" => bond.updelay.replace(number()?).is_some(),
        "downdelay" => bond.downdelay.replace(number()?).is_some(),
        "min_links" => bond.min_links.replace(number()?).is_some(),
        "arp_interval" => bond.arp_interval.replace(number()?).is_some(),
        "primary" => bond.primary.replace(value.to_owned()).is_some(),
        "lacp_rate" => bond.lacp_rate.replace(parse_choice(key, value, LacpRate::ALL, LacpRate::as_str)?).is_some(),
        "xmit_hash_policy" => bond
            .xmit_hash_policy
            .replace(parse_choice(key, value, BondHashPolicy::ALL, BondHashPolicy::as_str)?)
            .is_some(),
        "primary_reselect" => bond
            .primary_reselect
            .replace(parse_choice(key, value, PrimaryReselect::ALL, PrimaryReselect::as_str)?)
            .is_some(),
        "arp_validate" => {
            bond.arp_validate.replace(parse_choice(key, value, ArpValidate::ALL, ArpValidate::as_str)?).is_some()
        }
        "arp_ip_target" => {
            for target in value.split('+').map(str::trim) {
                bond.arp_ip_target.push(target.parse().map_err(|_| format!("{target:?} is not an IPv4 address"))?);
            }
            false
        }
        _ => return Ok(false),
    };
    if was_set { Err(format!("{key}= is given twice")) } else { Ok(true) }
}

/// Accepts the kernel's numbers too.
fn parse_mode(value: &str) -> Result<BondingMode, String> {
    match value.parse().ok().and_then(|number: usize| BondingMode::ALL.get(number)) {
        Some(mode) => Ok(*mode),
        None if value == "lacp" => Ok(BondingMode::Lacp),
        None => parse_choice("mode", value, BondingMode::ALL, BondingMode::as_str),
    }
}

fn parse_choice<T: Copy>(key: &str, value: &str, choices: &[T], name: fn(T) -> &'static str) -> Result<T, String> {
    choices.iter().copied().find(|it| name(*it) == value).ok_or_else(|| {
        let names: Vec<&str> = choices.iter().copied().map(name).collect();
        format!("{key}={value} is not supported; use one of {}", names.join(", "))
    })
}
