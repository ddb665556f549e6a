//! Webhooks.

use hostd_api::problem::Code;
use hostd_api::read::List;
use hostd_api::webhook::{DeliveryFailureView, WebhookBody, WebhookResend, WebhookView};
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, time};
use reqwest::Url;
use statemachine::command::Command;
use statemachine::state::Webhook;

use super::{Reader, Writer};
use crate::auth::Caller;
use crate::power::secrets;
use crate::webhooks::receiver::Receiver;

const SECRET_LENGTHS: std::ops::RangeInclusive<usize> = 16..=256;

pub async fn set(writer: &Writer, name: String, body: WebhookBody) -> Result<WriteResponse, Problem> {
    let WebhookBody { url, kinds, cloud_events, secret } = body;
    let (url, receiver) = parse_receiver(url.expose(), secret.expose(), cloud_events)?;
    let is_signed = matches!(receiver, Receiver::Http(_));
    if is_signed && !SECRET_LENGTHS.contains(&secret.expose().len()) {
        let message = format!("the secret has {} bytes, and 16 to 256 are allowed", secret.expose().len());
        return Err(Problem::new(Code::BadRequest, message)
            .action("generate one with `openssl rand -hex 32`")
            .with_field("secret"));
    }
    let plaintext = format!("{url}\n{}", secret.expose());
    let shown_url = redacted_url(&url);
    let writer = writer.with_hash_input(&shown_url);
    let secret = secrets::encrypt_named(&writer.host.member, secrets::WEBHOOK, &name, plaintext).await?;
    let webhook = Box::new(Webhook { shown_url, kinds, cloud_events, secret });
    writer.write(Command::WebhookSet { name, webhook }).await
}

/// Parses and normalizes a receiver's URL, which removes line breaks.
fn parse_receiver(url: &str, secret: &str, cloud_events: bool) -> Result<(Url, Receiver), Problem> {
    let parsed = Url::parse(url).map_err(|error| error.to_string());
    let url_and_receiver =
        parsed.and_then(|url| Receiver::from_url(&url, secret, cloud_events).map(|receiver| (url, receiver)));
    url_and_receiver.map_err(|why| {
        let message = format!("invalid receiver address: {why}");
        Problem::new(Code::BadRequest, message)
            .action("use https://HOST/PATH, smtps://USER:PASSWORD@HOST?to=ADDRESS or snmp://COMMUNITY@HOST")
            .with_field("url")
    })
}

/// The URL without the parts that may be secret: user, path and query.
fn redacted_url(url: &Url) -> String {
    let port = url.port().map_or(String::new(), |port| format!(":{port}"));
    format!("{}://{}{port}/...", url.scheme(), url.host_str().unwrap_or_default())
}

/// Only the leader knows which deliveries are stuck, so other hosts forward the request when they can.
pub async fn list(reader: &Reader) -> List<WebhookView> {
    let (fold, member) = (reader.host.member.current_fold(), &reader.host.member);
    let leader = member
        .raft_view()
        .leader
        .filter(|leader| *leader != member.local_host_id() && !matches!(reader.caller, Caller::Host(_)));
    if let Some(leader) = leader
        && let Ok(response) = member.peers().get_json(&fold, leader, "/v1/webhooks").await
    {
        return response;
    }
    let delivery_failure = |name: &str| {
        let delivery_failure = reader.host.webhooks.delivery_failure(name)?;
        Some(DeliveryFailureView {
            since: time::of_ms(delivery_failure.since_ms),
            tries: delivery_failure.attempts,
            why: delivery_failure.error,
        })
    };
    List { applied_seq: fold.head.seq, items: WebhookView::all(&fold.state, delivery_failure) }
}

pub async fn remove(writer: &Writer, name: String) -> Result<WriteResponse, Problem> {
    writer.write(Command::WebhookRemove { name }).await
}

pub async fn resend(writer: &Writer, name: String, body: WebhookResend) -> Result<WriteResponse, Problem> {
    writer.write(Command::WebhookResend { name, after: body.after }).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_displayed_url_has_no_secret() {
        let address = |url| parse_receiver(url, "", false).map(|(url, _)| url);
        let seen = |url| redacted_url(&address(url).unwrap());
        assert_eq!(seen("https://u:p@hooks.example.com/T1/B2/s3cret?k=v"), "https://hooks.example.com/...");
        assert_eq!(seen("http://192.0.2.5:8080/x"), "http://192.0.2.5:8080/...");
        assert_eq!(address("https://a.example/x\n ").unwrap().as_str(), "https://a.example/x", "as pasted");
        assert_eq!(seen("smtps://ann:s3cret@mail.example.com?to=a@example.com"), "smtps://mail.example.com/...");
        assert_eq!(seen("snmp://s3cret@192.0.2.5"), "snmp://192.0.2.5/...");
        assert!(["hooks.example.com/x", "ftp://a/b", "https://"].iter().all(|url| address(url).is_err()));
    }
}
