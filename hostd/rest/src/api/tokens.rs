//! `/v1/tokens`.

use axum::Json;
use hostd_api::read::ReadQuery;
use hostd_api::token::{TokenCreate, TokenCreated, TokenView};
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::tokens;

routes! {
    tag: "tokens";

    /// Lists the site's tokens, without their secrets.
    GET "/v1/tokens" [Read] {
        response_note: "A token that a user created also has `created_by`, the name of that user. If a creator \
            lacks some of its rights, it has `limited`: `by` lists those users, and `to` is the purpose with which it \
            acts, or null if it is rejected.",
    }
    list(reader, query: Query<ReadQuery>) -> DocumentedAs(List<TokenView>)
        => Json(tokens::list(&reader, &query).await?);

    /// Creates a token. Its text is returned only in this response.
    POST "/v1/tokens" [Administer]
    create(writer, body: Body<TokenCreate>) -> TokenCreated
        => tokens::create(&writer, body).await?;

    /// Revokes a token.
    DELETE "/v1/tokens/{id}" [Administer]
    revoke(writer, id: NumericPath<u64>("")) -> WriteResponse
        => tokens::revoke(&writer, &id).await?;
}
