//! `GET /v1/rows`: live table rows, produced by [`crate::rows`] (docs/reference/rows.md).

use hostd_api::read::At;
use serde::Deserialize;
use utoipa::IntoParams;

use super::route::routes;
use super::sse;
use crate::operations::subscriptions;

routes! {
    tag: "events";

    /// Hosts, VMs, clusters and alarms as table rows, over Server-Sent Events.
    ///
    /// All rows come first, then each change. A user without a role on the site gets the VMs that they have a role on.
    [FilteredRead]
    rows_stream(reader, query: ServerQuery<RowsQuery>, headers: Headers, revocation: Revocation)
        -> Content("text/event-stream")
        => sse::compressed_response(&headers, subscriptions::rows(reader, query.at, revocation).await?);
}

#[derive(Debug, Clone, Copy, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct RowsQuery {
    /// Return only the rows as of a seq, or of a time like `2026-12-01T08:30:00Z`. Past alarms and leaders are not
    /// available.
    #[param(value_type = Option<String>)]
    at: Option<At>,
}
