//! The options and compatibility levels that clients read to learn what the engine supports.

use serde_json::{Value, json};
use statemachine::state::CpuModel;

use crate::collection::Collection;

/// Versions have no effect, so all of these support the same.
const CLUSTER_LEVELS: [&str; 6] = ["4.2", "4.3", "4.4", "4.5", "4.6", "4.7"];

pub(super) fn collections() -> Vec<Collection> {
    vec![
        Collection::new("options", "system_option", |_| async { Ok(options()) }),
        Collection::new("clusterlevels", "cluster_level", |_| async {
            Ok(CLUSTER_LEVELS.map(render_cluster_level).into())
        }),
    ]
}

/// The names that are applied as a cluster's `cpu/type`.
pub(super) fn cpu_models() -> impl Iterator<Item = CpuModel> {
    CpuModel::ALL.into_iter().filter(|model| model.name().starts_with("x86-64"))
}

fn render_cluster_level(id: &str) -> Value {
    let describe =
        |(index, model): (usize, CpuModel)| json!({"name": model.name(), "level": index + 1, "architecture": "x86_64"});
    let types: Vec<_> = cpu_models().enumerate().map(describe).collect();
    json!({"id": id, "cpu_types": {"cpu_type": types}, "permits": {"permit": super::permits::render_all()}})
}

fn options() -> Vec<Value> {
    // Each entry has the level, the name, the flags, the hypervisor's name and the architecture.
    let entry =
        |(index, model): (usize, CpuModel)| format!("{}:{name}::{name}:x86_64;", index + 1, name = model.name());
    let cpus: String = cpu_models().enumerate().map(entry).collect();
    let option = |name: &str, versions: &[&str], value: &str| {
        let values: Vec<_> = versions.iter().map(|version| json!({"version": version, "value": value})).collect();
        // The ids in a URL are read in lower case.
        json!({"id": name.to_lowercase(), "name": name, "values": {"system_option_value": values}})
    };
    vec![
        option("ServerCPUList", &CLUSTER_LEVELS, &cpus),
        option("ApplicationMode", &["general"], "VirtOnly"),
        option("DefaultManagementNetwork", &["general"], super::networks::MANAGEMENT_NAME),
    ]
}

/// Keeps the values of an option that apply to this version.
pub(crate) fn select_version(option: &mut Value, version: &str) {
    if let Some(values) = option["values"]["system_option_value"].as_array_mut() {
        values.retain(|it| it["version"] == version || it["version"] == "general");
    }
}
