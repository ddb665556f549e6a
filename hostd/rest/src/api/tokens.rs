//! `/v1/tokens`.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::read::{List, ReadQuery};
use hostd_api::token::{TokenCreate, TokenCreated, TokenDetails, TokenView};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::{Reader, tokens};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new().routes(routes!(list, create)).routes(routes!(revoke))
}

/// Lists the site's tokens, without their secrets.
#[utoipa::path(get, path = "/v1/tokens", tag = "tokens", params(ReadQuery),
    responses((status = 200, body = List<TokenView>,
        description = "A token that a user created also has `created_by`, the name of that user."),
        (status = "default", body = Problem)))]
pub async fn list(reader: Reader, Params(query): Params<ReadQuery>) -> Result<Json<List<TokenDetails>>, Failure> {
    Ok(Json(tokens::list(&reader, &query).await?))
}

/// Creates a token. Its text is returned only in this response.
#[utoipa::path(post, path = "/v1/tokens", tag = "tokens", request_body = TokenCreate,
    responses((status = 200, body = TokenCreated), (status = "default", body = Problem)))]
pub async fn create(Write { writer, body }: Write<TokenCreate>) -> Result<Json<TokenCreated>, Failure> {
    Ok(Json(tokens::create(&writer, body).await?))
}

/// Revokes a token.
#[utoipa::path(delete, path = "/v1/tokens/{id}", tag = "tokens", params(("id" = u64, Path)),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn revoke(
    Path(id): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(tokens::revoke(&writer, &id).await?))
}
