//! `/v1/rehearsals`: simulations of a host failure, maintenance or VM start.

use hostd_api::simulation::{RehearsalView, Scenario};

use super::route::routes;
use crate::operations::simulation;

routes! {
    tag: "site";

    /// Simulates a scenario: where each guest would start or migrate, or why it would wait. Nothing is changed.
    POST "/v1/rehearsals" [Read]
    rehearse(reader, body: Body<Scenario>) -> RehearsalView
        => simulation::simulate(&reader, body).await?;
}
