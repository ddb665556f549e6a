//! `/v1/webhooks`: event receivers and their delivery status.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::read::List;
use hostd_api::vm::EmptyBody;
use hostd_api::webhook::{WebhookBody, WebhookResend, WebhookView};
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::Write;
use super::failure::Failure;
use crate::operations::{Reader, webhooks};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list)).routes(routes!(set, remove)).routes(routes!(resend))
}

/// Lists the webhooks, with the leader's status of failing deliveries.
#[utoipa::path(get, path = "/v1/webhooks", tag = "events",
    responses((status = 200, body = List<WebhookView>), (status = "default", body = Problem)))]
pub async fn list(reader: Reader) -> Result<Json<List<WebhookView>>, Failure> {
    Ok(Json(webhooks::list(&reader).await))
}

/// Creates or replaces a webhook, which receives events from now on.
#[utoipa::path(put, path = "/v1/webhooks/{name}", tag = "events", params(("name" = String, Path, description = "Its name")),
    request_body = WebhookBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set(Path(name): Path<String>, write: Write<WebhookBody>) -> Result<Json<WriteAnswer>, Failure> {
    let Write { writer, body } = write.with_secrets(&name);
    Ok(Json(webhooks::set(&writer, name, body).await?))
}

#[utoipa::path(delete, path = "/v1/webhooks/{name}", tag = "events", params(("name" = String, Path, description = "Its name")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(webhooks::remove(&writer, name).await?))
}

/// Sends past events again.
#[utoipa::path(post, path = "/v1/webhooks/{name}/resend", tag = "events", params(("name" = String, Path, description = "Its name")),
    request_body = WebhookResend, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn resend(
    Path(name): Path<String>,
    Write { writer, body }: Write<WebhookResend>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(webhooks::resend(&writer, name, body).await?))
}
