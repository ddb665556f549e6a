//! The two properties of oVirt's `power_saving` policy that have an effect. All others are only stored.

use hostd_api::power_saving::PowerSavingPatch;
use serde_json::{Value, json};
use statemachine::state::PowerSavingSettings;

use crate::Result;
use crate::call::Call;
use crate::wire::Tree;

const PROPERTIES_ELEMENT: &str = "custom_scheduling_policy_properties";
const PROPERTY_PATH: &str = "custom_scheduling_policy_properties/property";
const POWER_MANAGEMENT_PROPERTY: &str = "EnableAutomaticHostPowerManagement";
const HOSTS_IN_RESERVE_PROPERTY: &str = "HostsInReserve";

fn settings_of(cluster: &Value) -> PowerSavingSettings {
    serde_json::from_value(cluster["_power_saving"].clone()).unwrap_or_default()
}

/// The settings that a request changes. Its list replaces the cluster's, so an omitted property gets its default.
pub(super) fn read_patch(call: &Call) -> Result<PowerSavingPatch> {
    let input = &call.input;
    if !input.has(PROPERTIES_ELEMENT) {
        return Ok(PowerSavingPatch::default());
    }
    let (current, mut requested) = (settings_of(&call.item), PowerSavingSettings::default());
    let invalid =
        |name: &str, expected: &str| input.invalid(PROPERTIES_ELEMENT, &format!("needs {expected} for {name}"));
    for property in input.peek(PROPERTY_PATH).elements() {
        let value = property["value"].scalar().unwrap_or_default().to_lowercase();
        if property.text("name") == POWER_MANAGEMENT_PROPERTY {
            requested.power_off_idle_hosts =
                value.parse().map_err(|_| invalid(POWER_MANAGEMENT_PROPERTY, "true or false"))?;
        } else if property.text("name") == HOSTS_IN_RESERVE_PROPERTY {
            requested.hosts_in_reserve =
                value.parse().map_err(|_| invalid(HOSTS_IN_RESERVE_PROPERTY, "a number of hosts"))?;
        }
    }
    Ok(PowerSavingPatch {
        power_off_idle_hosts: Some(requested.power_off_idle_hosts).filter(|it| *it != current.power_off_idle_hosts),
        hosts_in_reserve: Some(requested.hosts_in_reserve).filter(|it| *it != current.hosts_in_reserve),
    })
}

/// Puts the actual settings into the stored list, because `/v1` can change them too. Ansible compares whole lists, so
/// a default is not added.
pub(crate) fn add_policy_properties(cluster: &mut Value) {
    let (actual, default) = (settings_of(cluster), PowerSavingSettings::default());
    let mut properties = cluster.at(PROPERTY_PATH).elements().to_vec();
    let values = [
        (POWER_MANAGEMENT_PROPERTY, actual.power_off_idle_hosts.to_string(), actual.power_off_idle_hosts),
        (
            HOSTS_IN_RESERVE_PROPERTY,
            actual.hosts_in_reserve.to_string(),
            actual.hosts_in_reserve != default.hosts_in_reserve,
        ),
    ];
    for (name, value, is_set) in values {
        match properties.iter().position(|property| property.text("name") == name) {
            Some(index) => properties[index]["value"] = value.into(),
            None if is_set => properties.push(json!({"name": name, "value": value})),
            None => {}
        }
    }
    if !properties.is_empty() {
        cluster[PROPERTIES_ELEMENT] = json!({"property": properties});
    }
}
