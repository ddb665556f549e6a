//! `/v1/session/totp` and `/v1/users/{user}/totp`: two-factor authentication of local users.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::credentials::{RecoveryCodes, TotpConfirmation, TotpEnableBody, TotpSecret, TotpStatus};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Body, Write};
use super::failure::Failure;
use super::sessions::Attempt;
use crate::operations::{FilteredReader, credentials};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(show))
        .routes(routes!(secret))
        .routes(routes!(enable))
        .routes(routes!(disable))
        .routes(routes!(recovery_codes))
        .routes(routes!(reset))
}

/// Whether the calling user has enabled two-factor authentication.
#[utoipa::path(get, path = "/v1/session/totp", tag = "session",
    responses((status = 200, body = TotpStatus), (status = "default", body = Problem)))]
pub async fn show(reader: FilteredReader) -> Result<Json<TotpStatus>, Failure> {
    Ok(Json(reader.totp_status()?))
}

/// Generates a secret for the calling user's authenticator app. Changes nothing.
#[utoipa::path(post, path = "/v1/session/totp/secret", tag = "session",
    responses((status = 200, body = TotpSecret), (status = "default", body = Problem)))]
pub async fn secret(reader: FilteredReader) -> Result<Json<TotpSecret>, Failure> {
    Ok(Json(reader.new_totp_secret()?))
}

/// Enables two-factor authentication for the calling user, and ends their other sessions.
#[utoipa::path(post, path = "/v1/session/totp/enable", tag = "session", request_body = TotpEnableBody,
    responses((status = 200, body = RecoveryCodes), (status = "default", body = Problem)))]
pub async fn enable(
    reader: FilteredReader,
    attempt: Attempt,
    Body(body): Body<TotpEnableBody>,
) -> Result<Json<RecoveryCodes>, Failure> {
    Ok(Json(reader.enable_totp(attempt.address, body).await?))
}

/// Disables two-factor authentication for the calling user, and ends their other sessions.
#[utoipa::path(post, path = "/v1/session/totp/disable", tag = "session", request_body = TotpConfirmation,
    responses((status = 200, body = TotpStatus), (status = "default", body = Problem)))]
pub async fn disable(
    reader: FilteredReader,
    attempt: Attempt,
    Body(body): Body<TotpConfirmation>,
) -> Result<Json<TotpStatus>, Failure> {
    Ok(Json(reader.disable_totp(attempt.address, body).await?))
}

/// Replaces all recovery codes of the calling user.
#[utoipa::path(post, path = "/v1/session/totp/recovery-codes", tag = "session", request_body = TotpConfirmation,
    responses((status = 200, body = RecoveryCodes), (status = "default", body = Problem)))]
pub async fn recovery_codes(
    reader: FilteredReader,
    attempt: Attempt,
    Body(body): Body<TotpConfirmation>,
) -> Result<Json<RecoveryCodes>, Failure> {
    Ok(Json(reader.replace_recovery_codes(attempt.address, body).await?))
}

/// Removes the second factor of a user who has lost it, and ends their sessions.
#[utoipa::path(delete, path = "/v1/users/{user}/totp", tag = "people", params(("user" = String, Path)),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn reset(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(credentials::reset_totp(&writer, &name).await?))
}
