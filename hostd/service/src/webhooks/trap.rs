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
use super::receiver::{credentials, query_options};

const UNKNOWN_AUDIT_TYPE: i64 = 0;
const NO_ERROR_STATUS: i64 = 0;
const NO_ERROR_INDEX: i64 = 0;
const REQUEST_ID_MASK: u64 = 0x7fff_ffff;
const ENGINE_TIME_BITS: u32 = 31;
const ENGINE_TIME_MASK: u64 = (1 << ENGINE_TIME_BITS) - 1;
const DEFAULT_TRAP_PORT: u16 = 162;
const DNS_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of each text, so that the whole trap fits the packet size of any network.
const TEXT_MAX_CHARS: usize = 200;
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
pub struct SnmpManager {
    host: String,
    port: u16,
    version: Version,
}

#[derive(Clone)]
enum Version {
    /// 2c.
    V2c(String),
    /// 3.
    V3 { name: String, auth: Auth, password: String, privacy_password: Option<String> },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Auth {
    Sha1,
    Sha256,
}

impl std::fmt::Debug for SnmpManager {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.host)
    }
}

/// A variable of the trap.
enum VarBindValue {
    TimeTicks(u64),
    Oid(&'static [u64]),
    Integer(i64),
    Text(String),
}

impl SnmpManager {
    pub fn from_url(url: &Url) -> Result<SnmpManager, String> {
        let [auth, privacy_password] = query_options(url, ["auth", "privacy"])?;
        let (name, password) = credentials(url);
        let auth = match auth.last().map(|auth| auth.to_lowercase()).as_deref() {
            None | Some("sha256" | "sha-256") => Auth::Sha256,
            Some("sha" | "sha1") => Auth::Sha1,
            Some(other) => return Err(format!("unsupported auth={other}; use sha256 or sha")),
        };
        let privacy_password = privacy_password.into_iter().next_back();
        let version = match password {
            Some(password) => {
                // Receivers require this length (RFC 3414).
                if password.len() < MIN_PASSWORD_BYTES
                    || privacy_password
                        .as_ref()
                        .is_some_and(|privacy_password| privacy_password.len() < MIN_PASSWORD_BYTES)
                {
                    return Err("an SNMP version 3 password must have at least 8 characters".to_owned());
                }
                Version::V3 { name, auth, password, privacy_password }
            }
            None if privacy_password.is_some() => {
                return Err("privacy needs a user and a password before the host".to_owned());
            }
            None => Version::V2c(if name.is_empty() { "public".to_owned() } else { name }),
        };
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        Ok(SnmpManager { host, port: url.port().unwrap_or(DEFAULT_TRAP_PORT), version })
    }

    /// Sends the trap. Traps are not acknowledged, so delivery is not confirmed.
    pub async fn send(&self, notification: &Notification<'_>) -> Result<(), String> {
        let addresses = tokio::time::timeout(DNS_TIMEOUT, lookup_host((self.host.as_str(), self.port))).await;
        let mut addresses = addresses.map_err(|_| "its DNS lookup timed out")?.map_err(|error| error.to_string())?;
        let address = addresses.next().ok_or("its name has no address")?;
        let unspecified_address: SocketAddr =
            if address.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { ([0u16; 8], 0).into() };
        let socket = UdpSocket::bind(unspecified_address).await.map_err(|error| error.to_string())?;
        // A connected socket reports a closed port on the next send.
        socket.connect(address).await.map_err(|error| error.to_string())?;
        socket.send(&self.version.encode_message(notification)).await.map(drop).map_err(|error| error.to_string())
    }
}

/// The variable bindings of the trap, with the MIB's object numbers.
fn variable_bindings(notification: &Notification<'_>) -> Vec<(Vec<u64>, VarBindValue)> {
    let event = notification.event;
    let text = |text: &str| VarBindValue::Text(text.chars().take(TEXT_MAX_CHARS).collect());
    let at = event.at.strftime("%Y-%m-%dT%H:%MZ").to_string();
    let mut objects = vec![
        (AUDIT_ID, text(&format!("{}.{}", event.seq, event.position))),
        (AUDIT_NAME, text(&event.kind)),
        // oVirt's number for the event type. It has none for these events.
        (AUDIT_TYPE, VarBindValue::Integer(UNKNOWN_AUDIT_TYPE)),
        (AUDIT_SEVERITY, VarBindValue::Integer(notification.severity() as i64)),
        (AUDIT_MESSAGE, text(&notification.description)),
        (AUDIT_STATUS, VarBindValue::Integer(0)),
        (AUDIT_DATE_TIME, text(&at)),
        (AUDIT_USER_NAME, text(&event.actor)),
    ];
    for entity in &notification.affected_entities {
        let number = match entity.kind.as_str() {
            "vm" => AUDIT_VM_NAME,
            "host" => AUDIT_HOST_NAME,
            _ => continue,
        };
        objects.extend([(number, text(&entity.name)), (number + 1, text(&entity.id))]);
    }
    let standard_variables = [
        (
            SYS_UP_TIME_OID.to_vec(),
            VarBindValue::TimeTicks((notification.unix_s * TICKS_PER_SECOND) & u64::from(u32::MAX)),
        ),
        (TRAP_OID.to_vec(), VarBindValue::Oid(AUDIT_TRAP_OID)),
    ];
    standard_variables
        .into_iter()
        .chain(objects.into_iter().map(|(number, value)| ([OBJECTS_OID, &[number]].concat(), value)))
        .collect()
}

/// The request id, which is stable for an event so that a repeated trap can be recognized.
fn request_id(notification: &Notification<'_>) -> i64 {
    ((notification.event.seq.0 << 8 | u64::from(notification.event.position) & 0xff) & REQUEST_ID_MASK) as i64
}

fn write_trap_pdu(writer: DERWriter<'_>, notification: &Notification<'_>) {
    writer.write_tagged_implicit(Tag::context(TRAP_PDU_TAG), |writer| {
        writer.write_sequence(|writer| {
            writer.next().write_i64(request_id(notification));
            writer.next().write_i64(NO_ERROR_STATUS);
            writer.next().write_i64(NO_ERROR_INDEX);
            writer.next().write_sequence(|writer| {
                for (name, value) in variable_bindings(notification) {
                    writer.next().write_sequence(|writer| {
                        writer.next().write_oid(&ObjectIdentifier::from_slice(&name));
                        let writer = writer.next();
                        match value {
                            VarBindValue::TimeTicks(ticks) => {
                                writer.write_tagged_implicit(Tag::application(TIME_TICKS_TAG), |writer| {
                                    writer.write_u64(ticks)
                                });
                            }
                            VarBindValue::Oid(id) => writer.write_oid(&ObjectIdentifier::from_slice(id)),
                            VarBindValue::Integer(number) => writer.write_i64(number),
                            VarBindValue::Text(text) => writer.write_bytes(text.as_bytes()),
                        }
                    });
                }
            });
        });
    });
}

impl Version {
    fn encode_message(&self, notification: &Notification<'_>) -> Vec<u8> {
        match self {
            Version::V2c(community) => yasna::construct_der(|writer| {
                writer.write_sequence(|writer| {
                    writer.next().write_i64(SNMP_V2C);
                    writer.next().write_bytes(community.as_bytes());
                    write_trap_pdu(writer.next(), notification);
                });
            }),
            Version::V3 { name, auth, password, privacy_password } => {
                let engine = Engine::of(notification.site, notification.unix_s);
                let body = ScopedPdu::encode(notification, &engine, *auth, privacy_password.as_deref());
                let unsigned = engine.encode_message(notification, name, &body, &vec![0; auth.mac_len()]);
                let key = hmac::Key::new(auth.hmac(), &auth.localized_key(password, &engine.id));
                let mac = hmac::sign(&key, &unsigned);
                engine.encode_message(notification, name, &body, &mac.as_ref()[..auth.mac_len()])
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
    fn localized_key(self, password: &str, engine: &[u8]) -> Vec<u8> {
        let expanded_password: Vec<u8> = password.bytes().cycle().take(EXPANDED_PASSWORD_BYTES).collect();
        let master_key = digest::digest(self.hash(), &expanded_password);
        digest::digest(self.hash(), &[master_key.as_ref(), engine, master_key.as_ref()].concat()).as_ref().to_vec()
    }
}

/// The sending SNMP engine, for version 3.
struct Engine {
    id: Vec<u8>,
    boots: u32,
    time_s: u32,
}

/// The scoped PDU, which may be encrypted.
enum ScopedPdu {
    Plain(Vec<u8>),
    Encrypted { ciphertext: Vec<u8>, salt: [u8; 8] },
}

impl Engine {
    fn of(site: SiteId, unix_s: u64) -> Engine {
        // The engine id format for administratively assigned octets.
        let id = [ENGINE_ID_PREFIX, site.0.as_bytes()].concat();
        Engine { id, boots: 1 + (unix_s >> ENGINE_TIME_BITS) as u32, time_s: (unix_s & ENGINE_TIME_MASK) as u32 }
    }

    fn encode_message(&self, notification: &Notification<'_>, user: &str, body: &ScopedPdu, mac: &[u8]) -> Vec<u8> {
        let (flags, salt) = match body {
            ScopedPdu::Plain(_) => (AUTH_FLAG, &[][..]),
            ScopedPdu::Encrypted { salt, .. } => (AUTH_FLAG | PRIVACY_FLAG, &salt[..]),
        };
        let security = yasna::construct_der(|writer| {
            writer.write_sequence(|writer| {
                writer.next().write_bytes(&self.id);
                writer.next().write_u32(self.boots);
                writer.next().write_u32(self.time_s);
                writer.next().write_bytes(user.as_bytes());
                writer.next().write_bytes(mac);
                writer.next().write_bytes(salt);
            });
        });
        yasna::construct_der(|writer| {
            writer.write_sequence(|writer| {
                writer.next().write_i64(SNMP_V3);
                writer.next().write_sequence(|writer| {
                    writer.next().write_i64(request_id(notification));
                    writer.next().write_i64(MAX_MESSAGE_BYTES);
                    writer.next().write_bytes(&[flags]);
                    writer.next().write_u8(USER_SECURITY_MODEL);
                });
                writer.next().write_bytes(&security);
                match body {
                    ScopedPdu::Plain(body) => writer.next().write_der(body),
                    ScopedPdu::Encrypted { ciphertext, .. } => writer.next().write_bytes(ciphertext),
                }
            });
        })
    }
}

impl ScopedPdu {
    fn encode(
        notification: &Notification<'_>,
        engine: &Engine,
        auth: Auth,
        privacy_password: Option<&str>,
    ) -> ScopedPdu {
        let mut ciphertext = yasna::construct_der(|writer| {
            writer.write_sequence(|writer| {
                writer.next().write_bytes(&engine.id);
                writer.next().write_bytes(b"");
                write_trap_pdu(writer.next(), notification);
            });
        });
        let Some(privacy_password) = privacy_password else { return ScopedPdu::Plain(ciphertext) };
        let salt: [u8; 8] = rand::random();
        let iv = [&engine.boots.to_be_bytes()[..], &engine.time_s.to_be_bytes(), &salt].concat();
        let key = &auth.localized_key(privacy_password, &engine.id)[..AES_KEY_BYTES];
        match cfb_mode::Encryptor::<Aes128>::new_from_slices(key, &iv) {
            Ok(cipher) => cipher.encrypt(&mut ciphertext),
            Err(_) => unreachable!("both have 16 bytes"),
        }
        ScopedPdu::Encrypted { ciphertext, salt }
    }
}

#[cfg(test)]
mod tests {
    use snmp2::v3::{Auth as Level, AuthProtocol, Cipher, Security};
    use snmp2::{MessageType, Pdu, Value as Read};

    use super::*;
    use crate::webhooks::tests::{exit_of_a_guest, notification_of};

    fn manager(url: &str) -> Result<SnmpManager, String> {
        SnmpManager::from_url(&Url::parse(url).unwrap())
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
            manager(&format!("snmp://{user}@{address}{options}")).unwrap().send(&notification).await.unwrap();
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
        let key = data_encoding::HEXLOWER.encode(&Auth::Sha1.localized_key("maplesyrup", &engine));
        assert_eq!(key, "6695febc9288e36282235fc7151f128497b38f3f");
    }

    #[test]
    fn the_url_selects_the_version() {
        let version = |url| manager(url).map(|manager| matches!(manager.version, Version::V3 { .. }));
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
