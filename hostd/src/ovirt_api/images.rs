//! `/images/TICKET`: streams the data of an image transfer to or from `/v1`.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_node::admission::AccessCheck;
use ovirt::Fault;
use ovirt::imageio::{self, TransferAction};

use super::backend::Client;
use super::{header_text, read_body, status_code};

pub(super) const PREFIX: &str = "/images/";

/// imageio's errors are plain text.
pub(super) async fn respond(client: Client, parts: &Parts, body: Body) -> Response {
    transfer(client, parts, body).await.unwrap_or_else(|it| (status_code(it.status), it.detail).into_response())
}

async fn transfer(client: Client, parts: &Parts, mut body: Body) -> Result<Response, Fault> {
    let path = parts.uri.path().trim_start_matches(PREFIX);
    let (secret, resource) = path.split_once('/').unwrap_or((path, ""));
    let unknown_ticket =
        || Fault::new(403, "this host has no such ticket; read the image transfer again for its current URL");
    let ticket = client.server.tickets.find_transfer_ticket(secret).ok_or_else(unknown_ticket)?;
    let mut client = client.with_token(ticket.token.expose());
    client.catch_up().await;
    let request = imageio::Request {
        transfer: ticket.target_id.clone(),
        method: parts.method.to_string(),
        resource: resource.to_owned(),
        query: parts.uri.query().unwrap_or_default().to_owned(),
        content_range: parts
            .headers
            .contains_key(header::CONTENT_RANGE)
            .then(|| header_text(parts, "content-range").to_owned()),
        content_length: header_text(parts, "content-length").parse().ok(),
        body: if parts.method == Method::PATCH {
            read_body(&client, std::mem::take(&mut body)).await?
        } else {
            Vec::new()
        },
    };
    let response = match imageio::translate(client.clone().into_site(), request).await? {
        TransferAction::Respond(json) if json.is_null() => return Ok(StatusCode::OK.into_response()),
        TransferAction::Respond(json) => return Ok(Json(json).into_response()),
        TransferAction::Read { path, etag } => {
            let request = client.request("GET", &path).header(header::IF_MATCH, etag);
            let ranges = parts.headers.get_all(header::RANGE).iter();
            let request = ranges.fold(request, |request, range| request.header(header::RANGE, range));
            let response = client.execute(request, Body::empty()).await?;
            client.admitted_request.add_check(open_transfer_check(&client, ticket.target_id));
            response
        }
        TransferAction::Write { path } => client.execute(client.request("PUT", &path), body).await?,
    };
    match response.status() {
        StatusCode::NO_CONTENT => Ok(StatusCode::OK.into_response()),
        status if status.is_success() => Ok(response),
        status => {
            let problem = serde_json::from_slice::<Problem>(&read_body(&client, response.into_body()).await?);
            Err(problem.map_or_else(|error| Fault::new(status.as_u16(), error.to_string()), Fault::from))
        }
    }
}

/// A download has no job whose end would stop it, and its transfer can be canceled through any host.
fn open_transfer_check(client: &Client, transfer: String) -> AccessCheck {
    let member = Arc::downgrade(&client.server.host.member);
    Box::new(move || {
        if member.upgrade().is_some_and(|member| imageio::is_open(&member.current_fold().state, &transfer)) {
            return Ok(());
        }
        Err(Problem::new(Code::Forbidden, "the image transfer has ended").action("start a new one"))
    })
}
