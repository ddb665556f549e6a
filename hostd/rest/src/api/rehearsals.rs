//! `/v1/rehearsals`: simulations of a host failure, maintenance or VM start.

use hostd_api::rehearsal::{RehearsalView, Scenario};

use super::route::routes;
use crate::operations::rehearsal;

routes! {
    tag: "site";

    /// Simulates a scenario: where each guest would start or migrate, or why it would wait. Nothing is changed.
    POST "/v1/rehearsals" [Read]
    rehearse(reader, body: Body<Scenario>) -> RehearsalView
        => rehearsal::simulate(&reader, body).await?;
}
