//! The receiver of a webhook, selected by its URL: a web server, a mail server or an SNMP manager.

use percent_encoding::percent_decode_str;
use reqwest::Url;

use super::mail::MailReceiver;
use super::notification::Notification;
use super::trap::SnmpManager;
use super::web::HttpReceiver;

#[derive(Debug, Clone)]
pub enum Receiver {
    Http(HttpReceiver),
    Mail(MailReceiver),
    Snmp(SnmpManager),
}

impl Receiver {
    /// `secret` signs requests to a web server. Other receivers have their credentials in the URL.
    pub fn from_url(url: &Url, secret: &str, cloud_events: bool) -> Result<Receiver, String> {
        match url.scheme() {
            _ if url.host_str().is_none_or(str::is_empty) => Err("it has no host".to_owned()),
            "https" | "http" => {
                Ok(Receiver::Http(HttpReceiver { url: url.clone(), secret: secret.to_owned(), cloud_events }))
            }
            "smtp" | "smtps" => MailReceiver::from_url(url).map(Receiver::Mail),
            "snmp" => SnmpManager::from_url(url).map(Receiver::Snmp),
            other => Err(format!("unsupported scheme {other}://; use https, http, smtps, smtp or snmp")),
        }
    }

    /// Delivers one event. The error does not contain the receiver's URL.
    pub async fn send(&self, client: &reqwest::Client, notification: &Notification<'_>) -> Result<(), String> {
        match self {
            Receiver::Http(web) => web.send(client, notification).await,
            Receiver::Mail(mail) => mail.send(notification).await,
            Receiver::Snmp(manager) => manager.send(notification).await,
        }
    }
}

/// The user and the password of an address.
pub fn credentials(url: &Url) -> (String, Option<String>) {
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    (decode(url.username()), url.password().map(decode))
}

/// The values of the URL's query options `names`. Any other option is an error.
pub fn query_options<const N: usize>(url: &Url, names: [&str; N]) -> Result<[Vec<String>; N], String> {
    let mut values = [const { Vec::new() }; N];
    for (name, value) in url.query_pairs() {
        let candidate = names.iter().position(|candidate| *candidate == name);
        let index = candidate.ok_or_else(|| format!("unknown option {name}; the options are {}", names.join(", ")))?;
        values[index].push(value.into_owned());
    }
    Ok(values)
}
