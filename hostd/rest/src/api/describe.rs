//! Adds sentences to the response of a dry run. `WriteResponse` is a released struct, so it has no field for them.

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use hostd_api::describe::DESCRIBE_HEADER;
use hostd_api::event::EventView;
use hostd_api::problem::Code;
use serde_json::{Value, json};

use super::failure::Failure;
use crate::operations::{Requester, describe};

pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    headers.get(DESCRIBE_HEADER).is_some_and(|value| value == "true")
}

pub(super) async fn dry_run(requester: Requester, response: Response) -> Response {
    let (mut parts, body) = response.into_parts();
    let Ok(bytes) = to_bytes(body, usize::MAX).await else {
        return Failure::new(Code::Internal, "cannot read the result of the dry run").into_response();
    };
    let mut json: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let Ok(events) = serde_json::from_value::<Vec<EventView>>(json["events"].clone()) else {
        return Response::from_parts(parts, Body::from(bytes));
    };
    for (index, description) in describe::dry_run(&requester, &events).await.into_iter().enumerate() {
        json["events"][index]["description"] = json!(description);
    }
    parts.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(parts, Body::from(json.to_string()))
}
