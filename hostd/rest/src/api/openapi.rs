//! `GET /v1/openapi.json`: generated from the route table and its types, so it cannot drift from them. Start at
//! [`document`].

use std::collections::BTreeSet;
use std::sync::LazyLock;

use hostd_api::DRY_RUN;
use hostd_api::event::{EventView, StateItem, StreamPosition};
use hostd_api::rows::{Rows, RowsMark, Synced};
use hostd_api::session::SESSION_COOKIE;
use serde_json::{Value, json};
use utoipa::{OpenApi, PartialSchema, ToSchema};

use super::route::routes;
use super::{all_routes, route_docs};

routes! {
    tag: "observe";

    /// This document.
    [Public] { amend_responses: Some(describe_document) }
    openapi_show(_) -> File("application/json")
        => ([(axum::http::header::CONTENT_TYPE, "application/json")], DOCUMENT_TEXT.as_str());
}

/// Shared by all responses, because anonymous clients can request many and read none.
static DOCUMENT_TEXT: LazyLock<String> = LazyLock::new(|| document().to_string());

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Quorate",
        description = "Every host serves every request; writes are forwarded to the leader. Send `Authorization: Bearer TOKEN` \
             over TLS; the Unix socket needs no credentials. A browser session uses a cookie, which is accepted only \
             with `Sec-Fetch-Site: same-origin` and `application/json`. Writes accept an `Idempotency-Key` and \
             return their seq; pass it as `min_seq` to read your own write. The query parameter `project` selects the \
             owner of what a request creates, and filters lists."
    ),
    components(schemas(EventView, StateItem, StreamPosition, Rows, Synced, RowsMark))
)]
pub struct OpenApiRoot;

/// The OpenAPI document of the routes, post-processed for code generators and validators.
pub fn document() -> Value {
    let mut document = serde_json::to_value(OpenApiRoot::openapi()).expect("a description is JSON");
    document["paths"] = route_docs::paths(all_routes(), &mut document["components"]["schemas"]);
    lift_annotations(&mut document);
    let paths = document["paths"].as_object().into_iter().flat_map(|paths| paths.values());
    // An import preview contains a request, whose schemas stay closed. Listing it as known ends the search there.
    let (mut response_schemas, mut write_body_schemas) = (BTreeSet::from(["VmCreate".to_owned()]), BTreeSet::new());
    for (_, operation) in paths.flat_map(operations_of) {
        collect_schemas(&operation["responses"], &document, &mut response_schemas);
        if is_write(operation) {
            write_body_schemas
                .extend(operation.pointer(BODY_SCHEMA_POINTER).and_then(Value::as_str).map(str::to_owned));
        }
    }
    response_schemas.remove("VmCreate");
    let schemas = document["components"]["schemas"].as_object_mut().expect("there are schemas");
    schemas
        .iter_mut()
        .filter(|(name, _)| response_schemas.contains(*name))
        .for_each(|(_, schema)| allow_extra_fields(schema));
    for body in write_body_schemas {
        let schema = schemas.get_mut(body.trim_start_matches("#/components/schemas/")).expect("a body has a schema");
        schema["properties"][DRY_RUN] = json!({
            "type": "boolean",
            "description": "Change nothing; the response lists the events that the write would cause.",
        });
    }
    describe_headers(&mut document);
    document
}

/// utoipa annotates an inline schema with `allOf` and a second schema of type `object`, which no string can satisfy.
fn lift_annotations(node: &mut Value) {
    const KEYS: [&str; 4] = ["type", "description", "default", "title"];
    if let Some([schema, Value::Object(annotations)]) = node.get("allOf").and_then(Value::as_array).map(Vec::as_slice)
        && annotations.keys().all(|key| KEYS.contains(&key.as_str()))
    {
        let mut lifted = annotations.clone();
        lifted.remove("type");
        lifted.insert("oneOf".to_owned(), json!([schema]));
        let fields = node.as_object_mut().expect("it has a key");
        fields.remove("allOf");
        fields.extend(lifted);
    }
    match node {
        Value::Object(fields) => fields.values_mut().for_each(lift_annotations),
        Value::Array(items) => items.iter_mut().for_each(lift_annotations),
        _ => {}
    }
}

fn is_write(operation: &Value) -> bool {
    operation.pointer(RESPONSE_SCHEMA_POINTER).is_some_and(|schema| schema == "#/components/schemas/WriteAnswer")
}

/// The permission check reads credentials and the idempotency key, so no row declares them.
fn describe_headers(document: &mut Value) {
    document["components"]["securitySchemes"] = json!({
        "token": {"type": "http", "scheme": "bearer", "description": "From `quorate token create` or `quorate user token`."},
        "session": {"type": "apiKey", "in": "cookie", "name": SESSION_COOKIE, "description": "For the portal's own pages."},
    });
    // The empty requirement stands for the Unix socket, and for the operations that sign in.
    document["security"] = json!([{"token": []}, {"session": []}, {}]);
    let idempotency_key = json!({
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
            Value::Array(parameters) => parameters.push(idempotency_key.clone()),
            absent => *absent = json!([idempotency_key]),
        }
    }
}

/// JSON pointers to the response and request schemas of an operation.
const RESPONSE_SCHEMA_POINTER: &str = "/responses/200/content/application~1json/schema/$ref";
const BODY_SCHEMA_POINTER: &str = "/requestBody/content/application~1json/schema/$ref";

fn operations_of(item: &Value) -> impl Iterator<Item = (&String, &Value)> {
    item.as_object().into_iter().flatten().filter(|(_, operation)| operation.get("operationId").is_some())
}

/// Collects the names of the schemas that `part` refers to, transitively.
fn collect_schemas(node: &Value, document: &Value, names: &mut BTreeSet<String>) {
    match node {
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

/// Allows additional properties. Requests with unknown fields are rejected, but a later release may add fields to a
/// response, which client validators must accept. This includes schemas used in both directions.
fn allow_extra_fields(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            if fields.get("additionalProperties") == Some(&Value::Bool(false)) {
                fields.remove("additionalProperties");
            }
            fields.values_mut().for_each(allow_extra_fields);
        }
        Value::Array(items) => items.iter_mut().for_each(allow_extra_fields),
        _ => {}
    }
}

/// The schema is inline, so that generated clients get no type for it. The route has no errors.
fn describe_document(responses: &mut Value) {
    let schema = <Document as PartialSchema>::schema();
    *responses = json!({"200": {"description": "", "content": {"application/json": {"schema": schema}}}});
}

/// OpenAPI 3.1.
#[derive(ToSchema)]
#[expect(dead_code, reason = "it only describes the response")]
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

    /// Collects the locations of object schemas that describe no properties.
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
    fn operation_ids_are_unique() {
        let document = document();
        let paths = document["paths"].as_object().unwrap();
        let mut names = BTreeSet::new();
        for (path, item) in paths {
            for (method, operation) in item.as_object().unwrap() {
                let name = operation["operationId"].as_str().unwrap_or_else(|| panic!("{method} {path} has none"));
                assert!(names.insert(name), "{method} {path}: {name} is not unique");
            }
        }
        for name in ["vms_list", "vms_show", "vms_agent_show", "vms_cancel_migration", "status", "openapi_show"] {
            assert!(names.contains(name), "{name} in {names:?}");
        }
    }

    #[test]
    fn every_object_describes_its_properties() {
        let mut found = Vec::new();
        bare_objects(&document(), "", &mut found);
        // This response is deliberately empty.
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
    fn a_described_inline_enum_stays_a_string() {
        let status = &document()["components"]["schemas"]["VmView"]["properties"]["status"];
        assert!(status.get("allOf").is_none() && status["description"].is_string(), "{status}");
        assert_eq!(status["oneOf"][0]["type"], "string");
    }

    #[test]
    fn the_description_of_an_event_is_optional_and_never_null() {
        let schemas = &document()["components"]["schemas"];
        let event = &schemas["EventView"];
        assert_eq!(event["properties"]["description"], json!({"$ref": "#/components/schemas/EventDescription"}));
        assert!(!event["required"].as_array().unwrap().contains(&"description".into()));
        assert!(schemas["EventDescription"].is_object() && schemas["SentencePart"].is_object());
    }

    #[test]
    fn requests_are_closed_and_responses_are_extensible() {
        let document = document();
        let closed = |name: &str| document["components"]["schemas"][name]["additionalProperties"] == false;
        assert!(closed("VmCreate") && closed("DiskBody"));
        assert!(!closed("Disk") && !closed("Nic") && !closed("GuestOs"));
        let schemas = &document["components"]["schemas"];
        assert!(schemas["VmStart"]["properties"][DRY_RUN].is_object());
        assert!(schemas["TokenCreate"]["properties"][DRY_RUN].is_null(), "token creation has no dry run");
    }
}
