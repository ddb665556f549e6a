//! `GET /v1/openapi.json`: generated from the handlers and the types that they send, so it cannot drift from them. Start at [`document`].

use std::collections::BTreeSet;
use std::sync::LazyLock;

use axum::Json;
use hostd_api::DRY_RUN;
use hostd_api::event::{EventView, Mark, StateItem};
use hostd_api::rows::{Rows, RowsMark, Synced};
use hostd_api::session::SESSION_COOKIE;
use serde_json::{Value, json};
use utoipa::{OpenApi, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::operations;

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(show))
}

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Quorate",
        description = "Every host answers every request; writes are forwarded to the leader. \
            Send `Authorization: Bearer TOKEN` over TLS, nothing over the Unix socket. \
            A browser that signed in sends its cookie, which counts with `Sec-Fetch-Site: same-origin`, and `application/json` alone. \
            Writes take an `Idempotency-Key` and answer with their seq; pass it as `min_seq` to read your own write."
    ),
    components(schemas(EventView, StateItem, Mark, Rows, Synced, RowsMark))
)]
pub struct Description;

/// This document.
#[utoipa::path(get, path = "/v1/openapi.json", tag = "observe", responses((status = 200, body = inline(Document))))]
pub async fn show() -> Json<&'static Value> {
    static DOCUMENT: LazyLock<Value> = LazyLock::new(document);
    Json(LazyLock::force(&DOCUMENT))
}

/// What the handlers say, made fit for tools.
pub fn document() -> Value {
    let mut document = serde_json::to_value(operations().into_openapi()).expect("a description is JSON");
    name_operations(&mut document["paths"]);
    let paths = document["paths"].as_object().into_iter().flat_map(|paths| paths.values());
    let (mut answered, mut written) = (BTreeSet::new(), BTreeSet::new());
    for (_, operation) in paths.flat_map(operations_of) {
        collect_schemas(&operation["responses"], &document, &mut answered);
        if is_write(operation) {
            written.extend(operation.pointer(BODY).and_then(Value::as_str).map(str::to_owned));
        }
    }
    let schemas = document["components"]["schemas"].as_object_mut().expect("there are schemas");
    schemas.iter_mut().filter(|(name, _)| answered.contains(*name)).for_each(|(_, schema)| leave_open(schema));
    for body in written {
        let schema = schemas.get_mut(body.trim_start_matches("#/components/schemas/")).expect("a body has a schema");
        schema["properties"][DRY_RUN] = json!({
            "type": "boolean",
            "description": "Only say what would happen: the answer has the events that would follow.",
        });
    }
    describe_headers(&mut document);
    document
}

fn is_write(operation: &Value) -> bool {
    operation.pointer(ANSWER).is_some_and(|answer| answer == "#/components/schemas/WriteAnswer")
}

/// Extractors read credentials and the idempotency key, so no handler declares them.
fn describe_headers(document: &mut Value) {
    document["components"]["securitySchemes"] = json!({
        "token": {"type": "http", "scheme": "bearer", "description": "From `quorate token create` or `quorate user token`."},
        "session": {"type": "apiKey", "in": "cookie", "name": SESSION_COOKIE, "description": "For the portal's own pages."},
    });
    // The empty requirement stands for the Unix socket, and for the operations that sign in.
    document["security"] = json!([{"token": []}, {"session": []}, {}]);
    let key = json!({
        "name": "Idempotency-Key",
        "in": "header",
        "required": false,
        "description": "A request that is repeated with the same key takes effect once.",
        "schema": {"type": "string"},
    });
    let items = document["paths"].as_object_mut().into_iter().flat_map(|paths| paths.values_mut());
    let operations = items.filter_map(Value::as_object_mut).flat_map(|item| item.values_mut());
    for operation in operations.filter(|operation| is_write(operation)) {
        match &mut operation["parameters"] {
            Value::Array(parameters) => parameters.push(key.clone()),
            none => *none = json!([key]),
        }
    }
}

/// `GET /v1/vms/{vm}` is `vms_show`: what is asked, then the handler's name where that says more. Handlers of one name are in several
/// files, and programs are generated with a function for each operation.
fn name_operations(paths: &mut Value) {
    for (path, item) in paths.as_object_mut().into_iter().flatten() {
        let path = path.trim_start_matches("/v1").trim_end_matches(".json").replace('-', "_");
        let resource = path.split('/').filter(|part| !part.is_empty() && !part.starts_with('{')).collect::<Vec<_>>();
        for operation in item.as_object_mut().into_iter().flat_map(|item| item.values_mut()) {
            let Some(Value::String(name)) = operation.get_mut("operationId") else { continue };
            let more = (resource.last() != Some(&name.as_str())).then_some(name.as_str());
            *name = resource.iter().copied().chain(more).collect::<Vec<_>>().join("_");
        }
    }
}

/// Where an operation says what it answers, and what it is sent.
const ANSWER: &str = "/responses/200/content/application~1json/schema/$ref";
const BODY: &str = "/requestBody/content/application~1json/schema/$ref";

fn operations_of(item: &Value) -> impl Iterator<Item = (&String, &Value)> {
    item.as_object().into_iter().flatten().filter(|(_, operation)| operation.get("operationId").is_some())
}

/// Names of the schemas that `part` leads to.
fn collect_schemas(part: &Value, document: &Value, names: &mut BTreeSet<String>) {
    match part {
        Value::Object(fields) => {
            let reference = fields.get("$ref").and_then(Value::as_str);
            if let Some(name) = reference.and_then(|reference| reference.strip_prefix("#/components/schemas/"))
                && names.insert(name.to_owned())
            {
                collect_schemas(&document["components"]["schemas"][name], document, names);
            }
            fields.values().for_each(|value| collect_schemas(value, document, names));
        }
        Value::Array(items) => items.iter().for_each(|item| collect_schemas(item, document, names)),
        _ => {}
    }
}

/// A request with a field that nobody knows is refused, but an answer may have more fields in a later release, which no client's validator may
/// mind; nor may that of what is in both.
fn leave_open(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            if fields.get("additionalProperties") == Some(&Value::Bool(false)) {
                fields.remove("additionalProperties");
            }
            fields.values_mut().for_each(leave_open);
        }
        Value::Array(items) => items.iter_mut().for_each(leave_open),
        _ => {}
    }
}

/// OpenAPI 3.1.
#[derive(ToSchema)]
#[expect(dead_code, reason = "it only describes the answer")]
struct Document {
    #[schema(example = "3.1.0")]
    openapi: String,
    info: Value,
    paths: Value,
    components: Value,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Objects without a word on what is in them, and where they are.
    fn bare_objects(schema: &Value, at: &str, found: &mut Vec<String>) {
        match schema {
            Value::Object(fields) => {
                let is_object = match fields.get("type") {
                    Some(Value::Array(types)) => types.contains(&"object".into()),
                    Some(kind) => kind == "object",
                    None => false,
                };
                if is_object && !fields.contains_key("properties") && !fields.contains_key("additionalProperties") {
                    found.push(at.to_owned());
                }
                fields.iter().for_each(|(name, value)| bare_objects(value, &format!("{at}/{name}"), found));
            }
            Value::Array(items) => items.iter().for_each(|item| bare_objects(item, at, found)),
            _ => {}
        }
    }

    #[test]
    fn each_operation_has_a_name_of_its_own() {
        let document = document();
        let paths = document["paths"].as_object().unwrap();
        let mut names = BTreeSet::new();
        for (path, item) in paths {
            for (method, operation) in item.as_object().unwrap() {
                let name = operation["operationId"].as_str().unwrap_or_else(|| panic!("{method} {path} has none"));
                assert!(names.insert(name), "{method} {path}: {name} is another's too");
            }
        }
        for name in ["vms_list", "vms_show", "vms_agent_show", "vms_cancel_migration", "status", "openapi_show"] {
            assert!(names.contains(name), "{name} in {names:?}");
        }
    }

    #[test]
    fn every_object_says_what_is_in_it() {
        let mut found = Vec::new();
        bare_objects(&document(), "", &mut found);
        // Its whole meaning is that it came.
        assert_eq!(found, ["/components/schemas/Obeyed"]);
    }

    #[test]
    fn events_and_state_items_have_the_fields_of_each_kind() {
        let document = document();
        let alternatives = |at: &str| {
            let kinds = document["components"]["schemas"].pointer(at).and_then(Value::as_array).unwrap();
            let named =
                kinds.iter().map(|kind| (kind["title"].as_str().unwrap().to_owned(), kind["properties"].clone()));
            named.collect::<Vec<_>>()
        };
        let events = alternatives("/EventView/properties/data/anyOf");
        let kinds = statemachine::Event::KINDS.iter().map(|(_, name)| *name);
        assert!(events.iter().map(|(kind, _)| kind.as_str()).eq(kinds));
        let (_, token) = events.iter().find(|(kind, _)| kind == "TokenCreated").unwrap();
        assert!(token.get("note").is_some() && token.get("secret_hash").is_none(), "{token}");
        assert_eq!(alternatives("/StateItem/properties/data/oneOf/0/anyOf").len(), 3);
    }

    #[test]
    fn a_request_is_closed_and_an_answer_may_grow() {
        let document = document();
        let closed = |name: &str| document["components"]["schemas"][name]["additionalProperties"] == false;
        assert!(closed("VmCreate") && closed("DiskBody"));
        assert!(!closed("Disk") && !closed("Nic") && !closed("GuestOs"));
        let schemas = &document["components"]["schemas"];
        assert!(schemas["VmStart"]["properties"][DRY_RUN].is_object());
        assert!(schemas["TokenCreate"]["properties"][DRY_RUN].is_null(), "a secret cannot be tried");
    }
}
