//! Secrets of fence devices, iSCSI domains, webhooks and directories. The log has them encrypted with the
//! [`sealing`] keys, which only voters have.
//!
//! Whoever is told a password by a user has the leader seal it; a host with an order to a device has a voter open it.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::pki::sealing;
use consensus::transport::{PeerKind, Refusal};
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::Problem;
use hostd_api::problem::Code;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};
use statemachine::fencing;
use statemachine::ids::{HostId, Seq};
use statemachine::state::{FenceDevice, Sealed};
use statemachine::storage::DomainId;

use super::agents::Device;
use crate::cluster::Cluster;
use crate::lease;
use crate::member::Member;
use crate::peer::kind;

const ANSWER_WITHIN: Duration = Duration::from_secs(3);
const ASK_AGAIN: Duration = Duration::from_millis(300);
const ASKED_TIMES: u32 = 5;

/// What a secret is for: sealed for one thing, it opens for no other.
fn place(host: HostId, device: &str, option: &str) -> String {
    format!("{host}/{device}/{option}")
}

/// The keys of a site.
pub struct Seal {
    current: LessSafeKey,
    /// From before recoveries; only for decrypting.
    former: Vec<LessSafeKey>,
}

impl Seal {
    pub fn of_authority(key_pem: &str) -> Seal {
        let cipher = |key: [u8; 32]| match UnboundKey::new(&CHACHA20_POLY1305, &key) {
            Ok(key) => LessSafeKey::new(key),
            Err(_) => unreachable!("a derived key has the length that the cipher wants"),
        };
        Seal {
            current: cipher(sealing::current_key(key_pem)),
            former: sealing::former_keys(key_pem).map(cipher).collect(),
        }
    }

    fn close(&self, place: &str, secret: &str) -> Sealed {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut text = secret.as_bytes().to_vec();
        match self.current.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(place), &mut text) {
            Ok(()) => Sealed([nonce.to_vec(), text].concat()),
            Err(_) => unreachable!("a password is shorter than the cipher's limit"),
        }
    }

    fn open(&self, place: &str, sealed: &Sealed) -> Option<String> {
        let (nonce, text) = sealed.0.split_first_chunk::<NONCE_LEN>()?;
        std::iter::once(&self.current).chain(&self.former).find_map(|key| {
            let mut text = text.to_vec();
            let opened = key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(place), &mut text).ok()?;
            String::from_utf8(opened.to_vec()).ok()
        })
    }

    /// A host's devices, with all that their programs are told.
    pub fn open_all(&self, host: HostId, devices: &[FenceDevice]) -> Result<Vec<Device>, String> {
        let open = |device: &FenceDevice| {
            let mut secrets = BTreeMap::new();
            for (option, sealed) in &device.secrets {
                let secret = self.open(&place(host, &device.name, option), sealed).ok_or_else(|| {
                    format!(
                        "the {option} of fence device {} cannot be decrypted, because a recovery lost its key; set it again",
                        device.name
                    )
                })?;
                secrets.insert(option.clone(), secret);
            }
            let FenceDevice { name, agent, options, order, .. } = device.clone();
            Ok(Device { name, agent, options, secrets, order })
        };
        devices.iter().map(open).collect()
    }
}

/// What a host asks of a voter.
#[derive(Serialize, Deserialize)]
enum Ask {
    /// Seal what a user said.
    Seal { host: HostId, device: String, secrets: BTreeMap<String, String> },
    /// Open what an order needs that names the one who asks.
    Open { host: HostId, order: Seq },
    /// Open the CHAP password of a storage domain, to which every host logs in.
    Domain(DomainId),
}

fn seal_of(member: &Member) -> Result<Seal, String> {
    let ca = member.authority().load().map_err(|error| error.to_string())?;
    ca.map(|ca| Seal::of_authority(ca.key_pem()))
        .ok_or_else(|| "this host does not have the authority's key".to_owned())
}

/// The devices of a host whose power this one leads or votes over.
pub fn devices(member: &Member, host: HostId) -> Result<Vec<Device>, String> {
    let fold = member.fold();
    let devices = fold.state.fence_devices.get(&host).map(Vec::as_slice).unwrap_or_default();
    decrypt(member, host, devices)
}

pub(super) fn decrypt(member: &Member, host: HostId, devices: &[FenceDevice]) -> Result<Vec<Device>, String> {
    seal_of(member)?.open_all(host, devices)
}

/// Webhooks and directories have no host.
const NO_HOST: HostId = HostId(0);
pub const WEBHOOK: &str = "webhook";
pub const DOMAIN: &str = "domain";
pub const DIRECTORY: &str = "directory";

/// Has the leader seal the secret of a [`WEBHOOK`], a [`DOMAIN`] or a [`DIRECTORY`].
pub async fn seal_named(member: &Member, kind: &str, name: &str, secret: String) -> Result<Sealed, Problem> {
    let secrets = BTreeMap::from([(name.to_owned(), secret)]);
    let sealed = seal(member, NO_HOST, kind, secrets).await?;
    sealed.into_values().next().ok_or_else(|| Problem::new(Code::Internal, "the leader sealed nothing"))
}

/// That secret; voters alone can tell.
pub fn open_named(member: &Member, kind: &str, name: &str, sealed: &Sealed) -> Result<String, String> {
    seal_of(member)?
        .open(&place(NO_HOST, kind, name), sealed)
        .ok_or_else(|| "its secret cannot be decrypted, because a recovery lost its key; set it again".to_owned())
}

/// Has the leader seal the secrets of a device.
pub async fn seal(
    member: &Member,
    host: HostId,
    device: &str,
    secrets: BTreeMap<String, String>,
) -> Result<BTreeMap<String, Sealed>, Problem> {
    if secrets.is_empty() {
        return Ok(BTreeMap::new());
    }
    let leader = member.raft().leader.ok_or_else(|| Problem::new(Code::NoLeader, "no leader is known"))?;
    let ask = Ask::Seal { host, device: device.to_owned(), secrets };
    let body = serde_json::to_vec(&ask).map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
    let called = member.node().peer_call(leader, kind::SECRETS, Bytes::from(body), ANSWER_WITHIN).await;
    let answer = called.map_err(|error| Problem::new(Code::Retry, format!("the leader seals nothing now: {error}")))?;
    let sealed: BTreeMap<String, Vec<u8>> =
        serde_json::from_slice(&answer).map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
    Ok(sealed.into_iter().map(|(option, bytes)| (option, Sealed(bytes))).collect())
}

/// What an order that names this host needs. Any voter knows; the ones that are up are asked in turn.
pub async fn fetch(cluster: &dyn Cluster, host: HostId, order: Seq) -> Result<Vec<Device>, String> {
    let body = serde_json::to_vec(&Ask::Open { host, order }).map_err(|error| error.to_string())?;
    let mut why = "no host is up".to_owned();
    // Whoever is asked may have to read of the order first.
    for _ in 0..ASKED_TIMES {
        let leader = lease::leader(*cluster.leadership().borrow(), cluster.host());
        let up = fencing::proxies(&cluster.fold().state, host);
        for asked in leader.into_iter().chain(up) {
            match cluster.peer_call(asked, kind::SECRETS, Bytes::from(body.clone()), ANSWER_WITHIN).await {
                Ok(answer) => return serde_json::from_slice(&answer).map_err(|error| error.to_string()),
                Err(error) => why = error.to_string(),
            }
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
    Err(format!("the fence agent was not run, because no voter authorized it: {why}"))
}

/// The CHAP password of a storage domain, from the leader.
pub async fn of_domain(cluster: &dyn Cluster, domain: DomainId) -> Result<String, String> {
    let leader = lease::leader(*cluster.leadership().borrow(), cluster.host()).ok_or("no leader tells its password")?;
    let body = serde_json::to_vec(&Ask::Domain(domain)).map_err(|error| error.to_string())?;
    let answer = cluster.peer_call(leader, kind::SECRETS, Bytes::from(body), ANSWER_WITHIN).await;
    serde_json::from_slice(&answer.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
}

/// Voters, asked by other hosts and by themselves.
pub struct SecretsHandler(pub Weak<Member>);

impl PeerHandler for SecretsHandler {
    fn call(&self, from: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, Refusal>> {
        let member = self.0.clone();
        async move {
            let member = member.upgrade().ok_or_else(|| Refusal::new("this host is stopping"))?;
            let ask = serde_json::from_slice(&body).map_err(|_| Refusal::new("not a question about secrets"))?;
            answer(&member, from, ask).await.map(Bytes::from).map_err(Refusal::new)
        }
        .boxed()
    }
}

async fn answer(member: &Member, from: HostId, ask: Ask) -> Result<Vec<u8>, String> {
    let json = match ask {
        Ask::Seal { host, device, secrets } => {
            let seal = seal_of(member)?;
            let close = |(option, secret): (&String, &String)| {
                (option.clone(), seal.close(&place(host, &device, option), secret).0)
            };
            serde_json::to_vec(&secrets.iter().map(close).collect::<BTreeMap<_, _>>())
        }
        Ask::Domain(_) if member.fold().state.is_witness(from) => {
            return Err(format!("host {from} is a witness, which uses no storage"));
        }
        Ask::Domain(id) => {
            let sealed = member.fold().state.domains.get(&id).and_then(|domain| domain.secret.clone());
            serde_json::to_vec(&open_named(member, DOMAIN, &id.to_string(), &sealed.ok_or("it has no password")?)?)
        }
        Ask::Open { host, order } => {
            // A host that was away may hold an order for open that is long over, and ask itself.
            let fold = member.read_linearizable().await.map_err(|problem| problem.sentence())?;
            let known = fold.state.power_orders.get(&host);
            let Some(known) = known.filter(|known| known.at == order && known.by == from && known.outcome.is_none())
            else {
                return Err(format!("host {from} has no such order as of seq {}", fold.head.seq));
            };
            // An order can wait for a crash dump for many minutes. The leader repeats it after `fencing arm`.
            let is_automatic_off = known.action == statemachine::state::PowerAction::Off && !known.asked;
            if is_automatic_off && !fold.state.disarmed.is_empty() {
                return Err(
                    "fencing was disarmed after the power-off was ordered; run `quorate fencing arm`".to_owned()
                );
            }
            // The proxy gets only the devices that the order may use, so an unverified one cannot report success.
            let usable = fencing::devices_for(&fold.state, host, known.action, known.asked);
            serde_json::to_vec(&decrypt(member, host, &usable.into_iter().cloned().collect::<Vec<_>>())?)
        }
    };
    json.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_opens_with_its_key_in_its_place_and_nowhere_else() {
        let (seal, other) = (Seal::of_authority("key"), Seal::of_authority("another key"));
        let here = place(HostId(3), "ipmi", "password");
        let sealed = seal.close(&here, "s3cret");
        assert!(!sealed.0.windows(6).any(|bytes| bytes == b"s3cret"));
        assert_ne!(sealed, seal.close(&here, "s3cret"), "nobody sees that two are the same");
        assert_eq!(seal.open(&here, &sealed).as_deref(), Some("s3cret"));
        assert_eq!(seal.open(&place(HostId(4), "ipmi", "password"), &sealed), None);
        assert_eq!(other.open(&here, &sealed), None);
        assert_eq!(seal.open(&here, &Sealed(vec![1, 2])), None);
    }
}
