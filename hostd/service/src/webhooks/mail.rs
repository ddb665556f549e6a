//! Mail: `smtps://USER:PASSWORD@HOST?from=ADDRESS&to=ADDRESS`, one message an event.

use std::time::{Duration, SystemTime};

use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::message::{Mailbox, Message, MessageBuilder};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{AsyncSmtpTransport, AsyncTransport, Tokio1Executor};
use reqwest::Url;

use super::receiver::{credentials, options};
use super::told::Told;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const TO_MAX: usize = 50;

#[derive(Debug, Clone)]
pub struct Mail {
    server: Server,
    from: Mailbox,
    to: Vec<Mailbox>,
}

#[derive(Clone)]
struct Server {
    host: String,
    port: Option<u16>,
    /// From the first byte on; otherwise as the server offers it.
    is_tls: bool,
    credentials: Option<Credentials>,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.host)
    }
}

impl Mail {
    pub fn of(url: &Url) -> Result<Mail, String> {
        let [from, to] = options(url, ["from", "to"])?;
        let to = to.iter().flat_map(|to| to.split(',')).map(mailbox).collect::<Result<Vec<_>, _>>()?;
        if to.is_empty() || to.len() > TO_MAX {
            return Err(format!("it has to say who gets the mail: `?to=ADDRESS`, {TO_MAX} at most"));
        }
        let from = match &from[..] {
            [] => to[0].clone(),
            [from] => mailbox(from)?,
            _ => return Err("mail has one sender; write `from=` once".to_owned()),
        };
        let (user, password) = credentials(url);
        let server = Server {
            host: url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned(),
            port: url.port(),
            is_tls: url.scheme() == "smtps",
            credentials: password.map(|password| Credentials::new(user, password)),
        };
        Ok(Mail { server, from, to })
    }

    pub async fn take(&self, told: &Told<'_>) -> Result<(), String> {
        let message = self.message(told)?;
        self.server.transport()?.send(message).await.map(drop).map_err(|error| error.to_string())
    }

    fn message(&self, told: &Told<'_>) -> Result<Message, String> {
        let (event, site) = (told.event, &told.site_name);
        let to = |message: MessageBuilder, to: &Mailbox| message.to(to.clone());
        let id = format!("<{}@{}.quorate>", event.unique_id(told.site), told.site);
        let mut message = self
            .to
            .iter()
            .fold(Message::builder().from(self.from.clone()), to)
            .subject(format!("[{site}] {}", told.headline()))
            .date(SystemTime::UNIX_EPOCH + Duration::from_secs(told.unix_s))
            // It may come again, and is the same then.
            .message_id(Some(id))
            .header(ContentType::TEXT_PLAIN)
            .body(format!(
                "{}\n{}\n\nwhen:  {}\nwho:   {}\nsite:  {site}\n\nquorate events --after {}\n",
                told.headline(),
                told.details(),
                event.at,
                event.actor,
                event.cursor
            ))
            .map_err(|error| error.to_string())?;
        // So that nobody's holiday answers it.
        let automatic = HeaderName::new_from_ascii_str("Auto-Submitted");
        message.headers_mut().insert_raw(HeaderValue::new(automatic, "auto-generated".to_owned()));
        Ok(message)
    }
}

fn mailbox(text: &str) -> Result<Mailbox, String> {
    text.trim().parse().map_err(|error| format!("{text} is no mail address: {error}"))
}

impl Server {
    fn transport(&self) -> Result<AsyncSmtpTransport<Tokio1Executor>, String> {
        // A password goes to nobody but the server that was named. Without one, mail goes as between servers: encrypted, if they can.
        let is_named = self.is_tls || self.credentials.is_some();
        let tls = TlsParameters::builder(self.host.clone()).dangerous_accept_invalid_certs(!is_named);
        let tls = tls.build_rustls().map_err(|error| error.to_string())?;
        let (tls, port) = match (self.is_tls, is_named) {
            (true, _) => (Tls::Wrapper(tls), 465),
            (_, true) => (Tls::Required(tls), 587),
            _ => (Tls::Opportunistic(tls), 25),
        };
        let own = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let mut transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(&self.host)
            .port(self.port.unwrap_or(port))
            .tls(tls)
            .hello_name(ClientId::Domain(own))
            .timeout(Some(ANSWER_WITHIN));
        if let Some(credentials) = &self.credentials {
            transport = transport.credentials(credentials.clone());
        }
        Ok(transport.build())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;
    use crate::webhooks::tests::exit_of_a_guest;

    fn mail(url: &str) -> Result<Mail, String> {
        Mail::of(&Url::parse(url).unwrap())
    }

    /// A mail server that takes one message, and gives back what it was told.
    async fn server(listener: TcpListener) -> String {
        let (stream, _) = listener.accept().await.unwrap();
        let mut stream = BufReader::new(stream);
        let mut heard = String::new();
        stream.write_all(b"220 hello\r\n").await.unwrap();
        loop {
            let begins = heard.len();
            if stream.read_line(&mut heard).await.unwrap() == 0 {
                return heard;
            }
            let answer = match heard[begins..].split_whitespace().next().unwrap_or_default() {
                "DATA" => {
                    stream.write_all(b"354 go on\r\n").await.unwrap();
                    let mut body = Vec::new();
                    while !body.ends_with(b"\r\n.\r\n") {
                        body.push(stream.read_u8().await.unwrap());
                    }
                    heard.push_str(&String::from_utf8(body).unwrap());
                    "250 taken\r\n"
                }
                "QUIT" => "221 bye\r\n",
                _ => "250 fine\r\n",
            };
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn an_event_is_one_message_that_people_can_read() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let heard = tokio::spawn(server(listener));
        let mail = mail(&format!("smtp://{address}?from=quorate@example.com&to=ops@example.com,Ann+<a@example.org>"));
        let (state, event) = exit_of_a_guest("web");
        let mut told = Told::of(&event, &state, 1_700_000_000);
        told.about[0].name.push_str("\r\nBcc: y@example.com");
        mail.unwrap().take(&told).await.unwrap();
        let heard = heard.await.unwrap();
        for line in [
            "MAIL FROM:<quorate@example.com>",
            "RCPT TO:<ops@example.com>",
            "RCPT TO:<a@example.org>",
            "Subject: [lab] VmObservedExit of vm web  Bcc: y@example.com, host h1",
            "Auto-Submitted: auto-generated",
            "Date: Tue, 14 Nov 2023 22:13:20 +0000",
        ] {
            assert!(heard.contains(&format!("{line}\r\n")) || heard.contains(&format!("{line} ")), "{line}: {heard}");
        }
        assert!(heard.replace("=\r\n", "").contains("reason=3Dguest_fault") && !heard.contains("\r\nBcc"), "{heard}");
    }

    #[test]
    fn an_address_says_who_gets_the_mail() {
        assert!(mail("smtps://ann:p%40ss@mail.example.com?to=ops@example.com").is_ok());
        for (url, words) in [
            ("smtp://mail.example.com", "who gets the mail"),
            ("smtp://mail.example.com?to=ops", "ops is no mail address"),
            ("smtp://mail.example.com?too=ops@example.com", "its option too is none of from, to"),
        ] {
            let why = mail(url).unwrap_err();
            assert!(why.contains(words), "{why}");
        }
        let shown = format!("{:?}", mail("smtps://ann:secret@mail.example.com?to=ops@example.com"));
        assert!(!shown.contains("secret"), "{shown}");
    }
}
