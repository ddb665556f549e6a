//! `/v1/webhooks`: event receivers and their delivery status.

use hostd_api::webhook::{WebhookBody, WebhookResend, WebhookView};
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::webhooks;

routes! {
    tag: "events";

    /// Lists the webhooks, with the leader's status of failing deliveries.
    GET "/v1/webhooks" [Read]
    list(reader) -> List<WebhookView>
        => webhooks::list(&reader).await;

    /// Creates or replaces a webhook, which receives events from now on.
    PUT "/v1/webhooks/{name}" [Administer]
    set(writer, name: Path("Its name"), body: SecretBody<WebhookBody>(&name)) -> WriteResponse
        => webhooks::set(&writer, name, body).await?;

    DELETE "/v1/webhooks/{name}" [Administer]
    remove(writer, name: Path("Its name")) -> WriteResponse
        => webhooks::remove(&writer, name).await?;

    /// Sends past events again.
    POST "/v1/webhooks/{name}/resend" [Administer]
    resend(writer, name: Path("Its name"), body: Body<WebhookResend>) -> WriteResponse
        => webhooks::resend(&writer, name, body).await?;
}
