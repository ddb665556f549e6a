//! Email receivers: `smtps://USER:PASSWORD@HOST?from=ADDRESS&to=ADDRESS`, one message per event.

use std::time::{Duration, SystemTime};

use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::message::{Mailbox, Message, MessageBuilder};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{AsyncSmtpTransport, AsyncTransport, Tokio1Executor};
use reqwest::Url;

use super::notification::Notification;
use super::receiver::{credentials, query_options};

const SMTP_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RECIPIENTS: usize = 50;
const SMTPS_PORT: u16 = 465;
const SUBMISSION_PORT: u16 = 587;
const SMTP_PORT: u16 = 25;

#[derive(Debug, Clone)]
pub struct MailReceiver {
    server: SmtpServer,
    from: Mailbox,
    to: Vec<Mailbox>,
}

#[derive(Clone)]
struct SmtpServer {
    host: String,
    port: Option<u16>,
    /// Use implicit TLS rather than STARTTLS.
    is_tls: bool,
    credentials: Option<Credentials>,
}

impl std::fmt::Debug for SmtpServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.host)
    }
}

impl MailReceiver {
    pub fn from_url(url: &Url) -> Result<MailReceiver, String> {
        let [from, to] = query_options(url, ["from", "to"])?;
        let to = to.iter().flat_map(|to| to.split(',')).map(parse_mailbox).collect::<Result<Vec<_>, _>>()?;
        if to.is_empty() || to.len() > MAX_RECIPIENTS {
            return Err(format!("it must specify the recipients with `?to=ADDRESS`, at most {MAX_RECIPIENTS}"));
        }
        let from = match &from[..] {
            [] => to[0].clone(),
            [from] => parse_mailbox(from)?,
            _ => return Err("mail has one sender; specify `from=` once".to_owned()),
        };
        let (user, password) = credentials(url);
        let server = SmtpServer {
            host: url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned(),
            port: url.port(),
            is_tls: url.scheme() == "smtps",
            credentials: password.map(|password| Credentials::new(user, password)),
        };
        Ok(MailReceiver { server, from, to })
    }

    pub async fn send(&self, notification: &Notification<'_>) -> Result<(), String> {
        let message = self.message(notification)?;
        self.server.transport()?.send(message).await.map(drop).map_err(|error| error.to_string())
    }

    fn message(&self, notification: &Notification<'_>) -> Result<Message, String> {
        let (event, site) = (notification.event, &notification.site_name);
        let to = |message: MessageBuilder, to: &Mailbox| message.to(to.clone());
        let id = format!("<{}@{}.quorate>", event.unique_id(notification.site), notification.site);
        let mut message = self
            .to
            .iter()
            .fold(Message::builder().from(self.from.clone()), to)
            .subject(format!("[{site}] {}", notification.headline()))
            .date(SystemTime::UNIX_EPOCH + Duration::from_secs(notification.unix_s))
            // A redelivered event has the same message id.
            .message_id(Some(id))
            .header(ContentType::TEXT_PLAIN)
            .body(format!(
                "{}\n\nwhen:  {}\nwho:   {}\nsite:  {site}\nkind:  {}\n\nLater events: quorate events --after {}\n",
                notification.description,
                event.at.strftime("%Y-%m-%d %H:%M:%S UTC"),
                notification.actor,
                event.kind,
                event.cursor
            ))
            .map_err(|error| error.to_string())?;
        // Suppresses out-of-office replies.
        let auto_submitted = HeaderName::new_from_ascii_str("Auto-Submitted");
        message.headers_mut().insert_raw(HeaderValue::new(auto_submitted, "auto-generated".to_owned()));
        let event_kind_header = HeaderName::new_from_ascii_str("X-Quorate-Event");
        message.headers_mut().insert_raw(HeaderValue::new(event_kind_header, event.kind.clone()));
        Ok(message)
    }
}

fn parse_mailbox(text: &str) -> Result<Mailbox, String> {
    text.trim().parse().map_err(|error| format!("{text} is not an email address: {error}"))
}

impl SmtpServer {
    fn transport(&self) -> Result<AsyncSmtpTransport<Tokio1Executor>, String> {
        // A password is sent only to a verified server. Without one, TLS is opportunistic, as between mail servers.
        let must_verify = self.is_tls || self.credentials.is_some();
        let tls = TlsParameters::builder(self.host.clone()).dangerous_accept_invalid_certs(!must_verify);
        let tls = tls.build_rustls().map_err(|error| error.to_string())?;
        let (tls, port) = match (self.is_tls, must_verify) {
            (true, _) => (Tls::Wrapper(tls), SMTPS_PORT),
            (_, true) => (Tls::Required(tls), SUBMISSION_PORT),
            _ => (Tls::Opportunistic(tls), SMTP_PORT),
        };
        let local_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let mut transport = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(&self.host)
            .port(self.port.unwrap_or(port))
            .tls(tls)
            .hello_name(ClientId::Domain(local_name))
            .timeout(Some(SMTP_TIMEOUT));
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
    use crate::webhooks::tests::{exit_of_a_guest, notification_of};

    fn mail(url: &str) -> Result<MailReceiver, String> {
        MailReceiver::from_url(&Url::parse(url).unwrap())
    }

    /// A fake mail server that accepts one message and returns the transcript.
    async fn server(listener: TcpListener) -> String {
        let (stream, _) = listener.accept().await.unwrap();
        let mut stream = BufReader::new(stream);
        let mut transcript = String::new();
        stream.write_all(b"220 hello\r\n").await.unwrap();
        loop {
            let begins = transcript.len();
            if stream.read_line(&mut transcript).await.unwrap() == 0 {
                return transcript;
            }
            let reply = match transcript[begins..].split_whitespace().next().unwrap_or_default() {
                "DATA" => {
                    stream.write_all(b"354 go on\r\n").await.unwrap();
                    let mut body = Vec::new();
                    while !body.ends_with(b"\r\n.\r\n") {
                        body.push(stream.read_u8().await.unwrap());
                    }
                    transcript.push_str(&String::from_utf8(body).unwrap());
                    "250 taken\r\n"
                }
                "QUIT" => "221 bye\r\n",
                _ => "250 fine\r\n",
            };
            stream.write_all(reply.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn an_event_becomes_one_readable_message() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let transcript = tokio::spawn(server(listener));
        let mail = mail(&format!("smtp://{address}?from=quorate@example.com&to=ops@example.com,Ann+<a@example.org>"));
        let (state, event) = exit_of_a_guest("web");
        let notification = notification_of(&event, &state);
        mail.unwrap().send(&notification).await.unwrap();
        let transcript = transcript.await.unwrap();
        for line in [
            "MAIL FROM:<quorate@example.com>",
            "RCPT TO:<ops@example.com>",
            "RCPT TO:<a@example.org>",
            "Subject: [lab] VM web crashed on host h1: triple fault  Bcc: x@example.com",
            "X-Quorate-Event: VmObservedExit",
            "who:   host h1",
            "Auto-Submitted: auto-generated",
            "Date: Tue, 14 Nov 2023 22:13:20 +0000",
        ] {
            assert!(
                transcript.contains(&format!("{line}\r\n")) || transcript.contains(&format!("{line} ")),
                "{line}: {transcript}"
            );
        }
        assert!(!transcript.contains("\r\nBcc"), "{transcript}");
    }

    #[test]
    fn a_long_reason_is_whole_in_the_body_and_absent_from_the_subject() {
        let ((state, mut event), reason) = (exit_of_a_guest("web"), "x".repeat(500));
        event.data["detail"] = reason.as_str().into();
        let mail = mail("smtp://mail.example.com?to=ops@example.com").unwrap();
        let text = String::from_utf8(mail.message(&notification_of(&event, &state)).unwrap().formatted()).unwrap();
        assert!(text.contains("Subject: [lab] VM web crashed on host h1\r\n"), "{text}");
        assert!(text.replace("=\r\n", "").contains(&reason), "{text}");
    }

    #[test]
    fn a_url_must_specify_recipients() {
        assert!(mail("smtps://ann:p%40ss@mail.example.com?to=ops@example.com").is_ok());
        for (url, expected) in [
            ("smtp://mail.example.com", "specify the recipients"),
            ("smtp://mail.example.com?to=ops", "ops is not an email address"),
            ("smtp://mail.example.com?too=ops@example.com", "unknown option too; the options are from, to"),
        ] {
            let why = mail(url).unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
        let shown = format!("{:?}", mail("smtps://ann:secret@mail.example.com?to=ops@example.com"));
        assert!(!shown.contains("secret"), "{shown}");
    }
}
