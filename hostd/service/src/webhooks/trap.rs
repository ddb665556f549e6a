//! SNMP traps with the objects of oVirt's MIB, so that an SNMP manager that is configured for oVirt keeps working.
//!
//! `snmp://COMMUNITY@HOST` selects version 2c, and `snmp://USER:PASSWORD@HOST?auth=sha256&privacy=PASSWORD` version 3.
//! In version 3 the site is the authoritative engine. Its id is derived from the site id and its time from the wall
//! clock, so that any host can act as it.

use std::net::SocketAddr;
use std::time::Duration;

use aes::Aes128;
use aws_lc_rs::{digest, hmac};
use cfb_mode::cipher::KeyIvInit;
use reqwest::Url;
use statemachine::SiteId;
use tokio::net::{UdpSocket, lookup_host};
use yasna::models::ObjectIdentifier;
use yasna::{DERWriter, Tag};

use super::notification::Notification;
use super::receiver::{credentials, options};

const DEFAULT_TRAP_PORT: u16 = 162;
const DNS_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of each text, so that the whole trap fits the packet size of any network.
const TEXT_MAX: usize = 200;
const SYS_UP_TIME_OID: &[u64] = &[1, 3, 6, 1, 2, 1, 1, 3, 0];
const TRAP_OID: &[u64] = &[1, 3, 6, 1, 6, 3, 1, 1, 4, 1, 0];
/// `{ notifications(0) audit(1) }` and `{ objects(2) audit(1) }` of oVirt's MIB.
const AUDIT_TRAP_OID: &[u64] = &[1, 3, 6, 1, 4, 1, 2312, 13, 1, 0, 1];
const OBJECTS_OID: &[u64] = &[1, 3, 6, 1, 4, 1, 2312, 13, 1, 2, 1];
const USER_SECURITY_MODEL: u8 = 3;
const SNMP_V2C: i64 = 1;
const SNMP_V3: i64 = 3;
const TRAP_PDU_TAG: u64 = 7;
const TIME_TICKS_TAG: u64 = 3;
const TICKS_PER_SECOND: u64 = 100;
const MAX_MESSAGE_BYTES: i64 = 65507;
const AUTH_FLAG: u8 = 1;
const PRIVACY_FLAG: u8 = 2;
const MIN_PASSWORD_BYTES: usize = 8;
const EXPANDED_PASSWORD_BYTES: usize = 1 << 20;
const AES_KEY_BYTES: usize = 16;
const ENGINE_ID_PREFIX: &[u8] = &[0x80, 0, 0, 0, 5];
const AUDIT_ID: u64 = 1;
const AUDIT_NAME: u64 = 2;
const AUDIT_TYPE: u64 = 3;
const AUDIT_SEVERITY: u64 = 4;
const AUDIT_MESSAGE: u64 = 5;
const AUDIT_STATUS: u64 = 6;
const AUDIT_DATE_TIME: u64 = 7;
const AUDIT_USER_NAME: u64 = 100;
const AUDIT_VM_NAME: u64 = 102;
const AUDIT_HOST_NAME: u64 = 104;

#[derive(Clone)]
pub struct Manager {
    host: String,
    port: u16,
    version: Version,
}

#[derive(Clone)]
enum Version {
    /// 2c.
    Community(String),
    /// 3.
    User { name: String, auth: Auth, password: String, privacy: Option<String> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Auth {
    Sha1,
    Sha256,
}

impl std::fmt::Debug for Manager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.host)
    }
}

/// A variable of the trap.
enum Value {
    Ticks(u64),
    Id(&'static [u64]),
    Number(i64),
    Text(String),
}

impl Manager {
    pub fn of(url: &Url) -> Result<Manager, String> {
        let [auth, privacy] = options(url, ["auth", "privacy"])?;
        let (name, password) = credentials(url);
        let auth = match auth.last().map(|auth| auth.to_lowercase()).as_deref() {
            None | Some("sha256" | "sha-256") => Auth::Sha256,
            Some("sha" | "sha1") => Auth::Sha1,
            Some(other) => return Err(format!("unsupported auth={other}; use sha256 or sha")),
        };
        let privacy = privacy.into_iter().next_back();
        let version = match password {
            Some(password) => {
                // Receivers require this length (RFC 3414).
                if password.len() < MIN_PASSWORD_BYTES
                    || privacy.as_ref().is_some_and(|privacy| privacy.len() < MIN_PASSWORD_BYTES)
                {
                    return Err("an SNMP version 3 password must have at least 8 characters".to_owned());
                }
                Version::User { name, auth, password, privacy }
            }
            None if privacy.is_some() => return Err("privacy needs a user and a password before the host".to_owned()),
            None => Version::Community(if name.is_empty() { "public".to_owned() } else { name }),
        };
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        Ok(Manager { host, port: url.port().unwrap_or(DEFAULT_TRAP_PORT), version })
    }

    /// Sends the trap. Traps are not acknowledged, so delivery is not confirmed.
    pub async fn take(&self, notification: &Notification<'_>) -> Result<(), String> {
        let addresses = tokio::time::timeout(DNS_TIMEOUT, lookup_host((self.host.as_str(), self.port))).await;
        let mut addresses = addresses.map_err(|_| "its DNS lookup timed out")?.map_err(|error| error.to_string())?;
        let address = addresses.next().ok_or("its name has no address")?;
        let unspecified_address: SocketAddr =
            if address.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { ([0u16; 8], 0).into() };
        let socket = UdpSocket::bind(unspecified_address).await.map_err(|error| error.to_string())?;
        // A connected socket reports a closed port on the next send.
        socket.connect(address).await.map_err(|error| error.to_string())?;
        socket.send(&self.version.message(notification)).await.map(drop).map_err(|error| error.to_string())
    }
}

/// The variable bindings of the trap, with the MIB's object numbers.
fn variables(notification: &Notification<'_>) -> Vec<(Vec<u64>, Value)> {
    let event = notification.event;
    let text = |text: &str| Value::Text(text.chars().take(TEXT_MAX).collect());
    let at = event.at.strftime("%Y-%m-%dT%H:%MZ").to_string();
    let mut objects = vec![
        (AUDIT_ID, text(&format!("{}.{}", event.seq, event.position))),
        (AUDIT_NAME, text(&event.kind)),
        // oVirt's number for the event type. It has none for these events.
        (AUDIT_TYPE, Value::Number(0)),
        (AUDIT_SEVERITY, Value::Number(notification.severity() as i64)),
        (AUDIT_MESSAGE, text(&notification.sentence)),
        (AUDIT_STATUS, Value::Number(0)),
        (AUDIT_DATE_TIME, text(&at)),
        (AUDIT_USER_NAME, text(&event.actor)),
    ];
    for entity in &notification.about {
        let number = match entity.noun.as_str() {
            "vm" => AUDIT_VM_NAME,
            "host" => AUDIT_HOST_NAME,
            _ => continue,
        };
        objects.extend([(number, text(&entity.name)), (number + 1, text(&entity.id))]);
    }
    let standard_variables = [
        (SYS_UP_TIME_OID.to_vec(), Value::Ticks((notification.unix_s * TICKS_PER_SECOND) & u64::from(u32::MAX))),
        (TRAP_OID.to_vec(), Value::Id(AUDIT_TRAP_OID)),
    ];
    standard_variables
        .into_iter()
        .chain(objects.into_iter().map(|(number, value)| ([OBJECTS_OID, &[number]].concat(), value)))
        .collect()
}

/// The request id, which is stable for an event so that a repeated trap can be recognized.
fn number(notification: &Notification<'_>) -> i64 {
    ((notification.event.seq.0 << 8 | u64::from(notification.event.position) & 0xff) & 0x7fff_ffff) as i64
}

fn trap(writer: DERWriter<'_>, notification: &Notification<'_>) {
    writer.write_tagged_implicit(Tag::context(TRAP_PDU_TAG), |writer| {
        writer.write_sequence(|writer| {
            writer.next().write_i64(number(notification));
            writer.next().write_i64(0);
            writer.next().write_i64(0);
            writer.next().write_sequence(|writer| {
                for (name, value) in variables(notification) {
                    writer.next().write_sequence(|writer| {
                        writer.next().write_oid(&ObjectIdentifier::from_slice(&name));
                        let writer = writer.next();
                        match value {
                            Value::Ticks(ticks) => {
                                writer.write_tagged_implicit(Tag::application(TIME_TICKS_TAG), |writer| {
                                    writer.write_u64(ticks)
                                });
                            }
                            Value::Id(id) => writer.write_oid(&ObjectIdentifier::from_slice(id)),
                            Value::Number(number) => writer.write_i64(number),
                            Value::Text(text) => writer.write_bytes(text.as_bytes()),
                        }
                    });
                }
            });
        });
    });
}

impl Version {
    fn message(&self, notification: &Notification<'_>) -> Vec<u8> {
        match self {
            Version::Community(community) => yasna::construct_der(|writer| {
                writer.write_sequence(|writer| {
                    writer.next().write_i64(SNMP_V2C);
                    writer.next().write_bytes(community.as_bytes());
                    trap(writer.next(), notification);
                });
            }),
            Version::User { name, auth, password, privacy } => {
                let engine = Engine::of(notification.site, notification.unix_s);
                let body = Body::of(notification, &engine, *auth, privacy.as_deref());
                let unsigned = engine.message(notification, name, &body, &vec![0; auth.mac_len()]);
                let key = hmac::Key::new(auth.hmac(), &auth.key(password, &engine.id));
                let mac = hmac::sign(&key, &unsigned);
                engine.message(notification, name, &body, &mac.as_ref()[..auth.mac_len()])
            }
        }
    }
}

impl Auth {
    fn hash(self) -> &'static digest::Algorithm {
        match self {
            Auth::Sha1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            Auth::Sha256 => &digest::SHA256,
        }
    }

    fn hmac(self) -> hmac::Algorithm {
        match self {
            Auth::Sha1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
            Auth::Sha256 => hmac::HMAC_SHA256,
        }
    }

    /// The truncated length of the MAC (RFC 3414, RFC 7860).
    fn mac_len(self) -> usize {
        match self {
            Auth::Sha1 => 12,
            Auth::Sha256 => 24,
        }
    }

    /// The localized key: the hash of the password repeated to 1 MiB, hashed again with the engine id.
    fn key(self, password: &str, engine: &[u8]) -> Vec<u8> {
        let expanded_password: Vec<u8> = password.bytes().cycle().take(EXPANDED_PASSWORD_BYTES).collect();
        let master_key = digest::digest(self.hash(), &expanded_password);
        digest::digest(self.hash(), &[master_key.as_ref(), engine, master_key.as_ref()].concat()).as_ref().to_vec()
    }
}

/// The sending SNMP engine, for version 3.
struct Engine {
    id: Vec<u8>,
    boots: u32,
    time: u32,
}

/// The scoped PDU, which may be encrypted.
enum Body {
    Plain(Vec<u8>),
    Encrypted { text: Vec<u8>, salt: [u8; 8] },
}

impl Engine {
    fn of(site: SiteId, unix_s: u64) -> Engine {
        // The engine id format for administratively assigned octets.
        let id = [ENGINE_ID_PREFIX, site.0.as_bytes()].concat();
        Engine { id, boots: 1 + (unix_s >> 31) as u32, time: (unix_s & 0x7fff_ffff) as u32 }
    }

    fn message(&self, notification: &Notification<'_>, user: &str, body: &Body, mac: &[u8]) -> Vec<u8> {
        let (flags, salt) = match body {
            Body::Plain(_) => (AUTH_FLAG, &[][..]),
            Body::Encrypted { salt, .. } => (AUTH_FLAG | PRIVACY_FLAG, &salt[..]),
        };
        let security = yasna::construct_der(|writer| {
            writer.write_sequence(|writer| {
                writer.next().write_bytes(&self.id);
                writer.next().write_u32(self.boots);
                writer.next().write_u32(self.time);
                writer.next().write_bytes(user.as_bytes());
                writer.next().write_bytes(mac);
                writer.next().write_bytes(salt);
            });
        });
        yasna::construct_der(|writer| {
            writer.write_sequence(|writer| {
                writer.next().write_i64(SNMP_V3);
                writer.next().write_sequence(|writer| {
                    writer.next().write_i64(number(notification));
                    writer.next().write_i64(MAX_MESSAGE_BYTES);
                    writer.next().write_bytes(&[flags]);
                    writer.next().write_u8(USER_SECURITY_MODEL);
                });
                writer.next().write_bytes(&security);
                match body {
                    Body::Plain(body) => writer.next().write_der(body),
                    Body::Encrypted { text, .. } => writer.next().write_bytes(text),
                }
            });
        })
    }
}

impl Body {
    fn of(notification: &Notification<'_>, engine: &Engine, auth: Auth, privacy: Option<&str>) -> Body {
        let mut text = yasna::construct_der(|writer| {
            writer.write_sequence(|writer| {
                writer.next().write_bytes(&engine.id);
                writer.next().write_bytes(b"");
                trap(writer.next(), notification);
            });
        });
        let Some(privacy) = privacy else { return Body::Plain(text) };
        let salt: [u8; 8] = rand::random();
        let iv = [&engine.boots.to_be_bytes()[..], &engine.time.to_be_bytes(), &salt].concat();
        let key = &auth.key(privacy, &engine.id)[..AES_KEY_BYTES];
        match cfb_mode::Encryptor::<Aes128>::new_from_slices(key, &iv) {
            Ok(cipher) => cipher.encrypt(&mut text),
            Err(_) => unreachable!("both have 16 bytes"),
        }
        Body::Encrypted { text, salt }
    }
}

#[cfg(test)]
mod tests {
    use snmp2::v3::{Auth as Level, AuthProtocol, Cipher, Security};
    use snmp2::{MessageType, Pdu, Value as Read};

    use super::*;
    use crate::webhooks::tests::{exit_of_a_guest, notification_of};

    fn manager(url: &str) -> Result<Manager, String> {
        Manager::of(&Url::parse(url).unwrap())
    }

    /// An independent SNMP library parses the traps, in each version and at each security level.
    #[tokio::test]
    async fn a_manager_reads_traps() {
        let (state, event) = exit_of_a_guest("web");
        let notification = notification_of(&event, &state);
        let engine = Engine::of(notification.site, 0).id;
        let user = |name: &str, password: &str, auth, level| {
            let security =
                Security::new(name.as_bytes(), password.as_bytes()).with_auth_protocol(auth).with_auth(level);
            Some(security.with_engine_id(&engine).unwrap())
        };
        let private = Level::AuthPriv { cipher: Cipher::Aes128, privacy_password: b"password2".to_vec() };
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        for (user, options, mut security) in [
            ("secret", "", None),
            ("ann:password1", "?privacy=password2", user("ann", "password1", AuthProtocol::Sha256, private)),
            ("bob:password3", "?auth=sha", user("bob", "password3", AuthProtocol::Sha1, Level::AuthNoPriv)),
        ] {
            manager(&format!("snmp://{user}@{address}{options}")).unwrap().take(&notification).await.unwrap();
            let mut buffer = [0; 2048];
            let len = socket.recv(&mut buffer).await.unwrap();
            let trap = Pdu::from_bytes_with_security(&buffer[..len], security.as_mut()).unwrap();
            assert_eq!(trap.message_type, MessageType::Trap);
            let values: Vec<(String, String)> = trap
                .varbinds
                .map(|(name, value)| {
                    let value = match value {
                        Read::OctetString(text) => String::from_utf8(text.to_vec()).unwrap(),
                        other => format!("{other:?}"),
                    };
                    (name.to_string(), value)
                })
                .collect();
            for (name, value) in [("2", "VmObservedExit"), ("4", "INTEGER: 2"), ("102", "web"), ("104", "h1")] {
                let name = format!("1.3.6.1.4.1.2312.13.1.2.1.{name}");
                let found = values.iter().find(|(known, _)| *known == name);
                assert_eq!(found.map(|(_, value)| value.as_str()), Some(value), "{user}: {values:?}");
            }
        }
    }

    /// RFC 3414, A.3.2.
    #[test]
    fn a_password_becomes_the_key_of_the_standard() {
        let engine = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2];
        let key = data_encoding::HEXLOWER.encode(&Auth::Sha1.key("maplesyrup", &engine));
        assert_eq!(key, "6695febc9288e36282235fc7151f128497b38f3f");
    }

    #[test]
    fn the_url_selects_the_version() {
        let version = |url| manager(url).map(|manager| matches!(manager.version, Version::User { .. }));
        assert_eq!(version("snmp://192.0.2.5"), Ok(false));
        assert_eq!(version("snmp://ann:password1@[2001:db8::1]:1162?auth=SHA&privacy=password2"), Ok(true));
        for (url, expected) in [
            ("snmp://ann:short@a", "at least 8"),
            ("snmp://ann:password1@a?auth=md5", "use sha256 or sha"),
            ("snmp://public@a?privacy=password2", "needs a user"),
        ] {
            let why = manager(url).unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
    }
}
