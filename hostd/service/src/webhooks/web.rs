//! HTTP receivers: one signed request per event.

use common::causes::error_chain;
use hostd_api::webhook::{CloudEvent, SIGNATURE_HEADER, signature};
use reqwest::Url;
use reqwest::header::CONTENT_TYPE;
use serde_json::json;

use super::notification::Notification;
use crate::trust;

#[derive(Clone)]
pub struct HttpReceiver {
    pub url: Url,
    pub secret: String,
    pub cloud_events: bool,
}

impl std::fmt::Debug for HttpReceiver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.url.host_str().unwrap_or_default())
    }
}

impl HttpReceiver {
    pub async fn send(&self, client: &reqwest::Client, notification: &Notification<'_>) -> Result<(), String> {
        let (content_type, mut body) = match self.cloud_events {
            true => ("application/cloudevents+json", json!(CloudEvent::of(notification.site, notification.event))),
            false => ("application/json", json!(notification.event)),
        };
        let event = if self.cloud_events { &mut body["data"] } else { &mut body };
        event["message"] = json!(notification.description);
        event["text"] = json!(escape_for_chat(&format!("[{}] {}", notification.site_name, notification.description)));
        let body = body.to_string().into_bytes();
        let signature_value = signature(&self.secret, notification.unix_s, &body);
        let request = client
            .post(self.url.clone())
            .header(CONTENT_TYPE, content_type)
            .header(SIGNATURE_HEADER, signature_value)
            .body(body);
        let response = request.send().await.map_err(|error| error_chain(&error.without_url()))?;
        match response.status().is_success() {
            true => Ok(()),
            false => Err(format!("it responded with {}", response.status())),
        }
    }
}

/// Slack and Mattermost display the field `text` as markup. A zero-width space disables mentions and Markdown links.
fn escape_for_chat(text: &str) -> String {
    let escaped = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    escaped.replace('@', "@\u{200b}").replace("](", "]\u{200b}(")
}

/// A client that trusts this host's CAs and does not follow redirects.
pub(crate) fn client() -> Result<reqwest::Client, String> {
    trust::https_client(trust::tls_config("")?)
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::http::{HeaderMap, StatusCode};
    use axum::response::Redirect;
    use axum::routing::post;
    use tokio::net::TcpListener;

    use super::*;
    use crate::webhooks::tests::{exit_of_a_guest, notification_of};

    const SECRET: &str = "0123456789abcdef";

    /// Accepts a request with a valid signature and the expected event kind.
    async fn checked(headers: HeaderMap, body: String) -> StatusCode {
        let signed = headers[SIGNATURE_HEADER].to_str().unwrap();
        let unix_s = signed.strip_prefix("t=").and_then(|rest| rest.split_once(',')).unwrap().0.parse().unwrap();
        let value: serde_json::Value = serde_json::from_str(&body).unwrap();
        let event = match headers[CONTENT_TYPE.as_str()].to_str().unwrap() {
            "application/json" => &value,
            "application/cloudevents+json" if value["specversion"] == "1.0" => &value["data"],
            other => panic!("{other}"),
        };
        assert_eq!(event["message"], "VM web crashed on host h1: triple fault  Bcc: x@example.com");
        assert!(event["text"].as_str().unwrap().starts_with("[lab] VM web crashed"));
        match signed == signature(SECRET, unix_s, body.as_bytes()) && event["kind"] == "VmObservedExit" {
            true => StatusCode::NO_CONTENT,
            false => StatusCode::FORBIDDEN,
        }
    }

    #[test]
    fn chat_text_has_no_mention_or_disguised_link() {
        assert_eq!(escape_for_chat("<!here> @all [a](b)"), "&lt;!here&gt; @\u{200b}all [a]\u{200b}(b)");
    }

    #[tokio::test]
    async fn a_signed_event_is_delivered_or_the_status_is_reported() {
        let router = Router::new()
            .route("/checks", post(checked))
            .route("/elsewhere", post(async || Redirect::temporary("/checks")))
            .route("/full", post(async || StatusCode::SERVICE_UNAVAILABLE));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move { axum::serve(listener, router).await });

        let (state, event) = exit_of_a_guest("web");
        let client = client().unwrap();
        let take = async |path: &str, secret: &str, cloud_events: bool| {
            let url = format!("http://{address}/{path}").parse().unwrap();
            let web = HttpReceiver { url, secret: secret.to_owned(), cloud_events };
            web.send(&client, &notification_of(&event, &state)).await
        };
        assert_eq!(take("checks", SECRET, false).await, Ok(()));
        assert_eq!(take("checks", SECRET, true).await, Ok(()));
        assert_eq!(take("checks", "another-secret-16", false).await, Err("it responded with 403 Forbidden".to_owned()));
        assert_eq!(take("full", SECRET, false).await, Err("it responded with 503 Service Unavailable".to_owned()));
        assert_eq!(take("elsewhere", SECRET, false).await, Err("it responded with 307 Temporary Redirect".to_owned()));
    }
}
