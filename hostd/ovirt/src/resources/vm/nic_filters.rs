//! The parameters of a NIC's network filter. They have no effect, because the only filter takes none.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::annotate;
use crate::Result;
use crate::call::Call;
use crate::collection::Collection;
use crate::resources::check_annotation;
use crate::wire::Tree;

#[derive(Serialize, Deserialize)]
struct Parameter {
    id: uuid::Uuid,
    name: String,
    value: String,
}

pub(super) fn collection() -> Collection {
    let list = |call: Call| async move { Ok(load(&call).await?.iter().map(|it| json!(it)).collect::<Vec<Value>>()) };
    Collection::new("vms/*/nics/*/networkfilterparameters", "network_filter_parameter", list)
        .on_add(add)
        .on_update(update)
        .on_remove(remove)
}

/// The annotation with the parameters of a NIC.
pub(super) fn key(nic: &str) -> String {
    format!("ovirt/nic_filter_parameters/{nic}")
}

async fn load(call: &Call) -> Result<Vec<Parameter>> {
    let annotations = call.annotations(&format!("vm/{}", call.parent["vm"].id())).await?;
    Ok(annotations.get(&key(call.parent.key())).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default())
}

async fn save(call: &Call, parameters: &[Parameter]) -> Result {
    let text = if parameters.is_empty() { String::new() } else { json!(parameters).to_string() };
    check_annotation(&call.input, "value", &text)?;
    annotate(call, call.parent["vm"].id(), json!({key(call.parent.key()): text})).await
}

async fn add(call: Call) -> Result<String> {
    let (id, mut parameters) = (call.input.uuid("id")?.unwrap_or_else(|| call.backend.new_id()), load(&call).await?);
    parameters.retain(|it| it.id != id);
    parameters.push(Parameter { id, name: call.input.required("name")?, value: call.input.required("value")? });
    save(&call, &parameters).await.map(|()| id.to_string())
}

async fn update(call: Call) -> Result {
    let mut parameters = load(&call).await?;
    if let Some(parameter) = parameters.iter_mut().find(|it| it.id.to_string() == call.item.id()) {
        parameter.name = call.input.trimmed_text("name")?.unwrap_or(parameter.name.clone());
        parameter.value = call.input.trimmed_text("value")?.unwrap_or(parameter.value.clone());
    }
    save(&call, &parameters).await
}

async fn remove(call: Call) -> Result {
    let mut parameters = load(&call).await?;
    parameters.retain(|it| it.id.to_string() != call.item.id());
    save(&call, &parameters).await
}
