//! Secrets of fence devices, iSCSI domains and LUNs, webhooks, directories, TOTP, backup repositories and the site
//! certificate. The log stores them encrypted with the [`encryption`] keys, which only voters use.
//!
//! The host that receives a password from a user has the leader encrypt it. A host with a power order has a voter
//! decrypt it.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::pki::encryption;
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::Problem;
use hostd_api::problem::Code;
use serde::{Deserialize, Serialize};
use statemachine::fencing;
use statemachine::ids::{HostId, Seq, VmId};
use statemachine::state::{FenceDevice, GuestDocument, Sealed};
use statemachine::storage::{DiskId, DomainId};

use super::agents::Device;
use crate::cluster::Cluster;
use crate::lease;
use crate::member::Member;
use crate::peer::kind;

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(300);
const MAX_ATTEMPTS: u32 = 5;

/// The associated data of a secret, so that its ciphertext cannot be reused for another purpose.
fn associated_data(host: HostId, device: &str, option: &str) -> String {
    format!("{host}/{device}/{option}")
}

/// The encryption keys of a site.
pub struct SecretKeys {
    current: LessSafeKey,
    /// From before recoveries; only for decrypting.
    former: Vec<LessSafeKey>,
}

impl SecretKeys {
    pub fn from_ca_key(key_pem: &str) -> SecretKeys {
        let cipher = |key: [u8; 32]| match UnboundKey::new(&CHACHA20_POLY1305, &key) {
            Ok(key) => LessSafeKey::new(key),
            Err(_) => unreachable!("a derived key has the cipher's key length"),
        };
        SecretKeys {
            current: cipher(encryption::current_key(key_pem)),
            former: encryption::former_keys(key_pem).map(cipher).collect(),
        }
    }

    fn encrypt(&self, context: &str, secret: &str) -> Sealed {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut text = secret.as_bytes().to_vec();
        match self.current.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), &mut text)
        {
            Ok(()) => Sealed([nonce.to_vec(), text].concat()),
            Err(_) => unreachable!("a password is shorter than the cipher's limit"),
        }
    }

    fn decrypt(&self, context: &str, sealed: &Sealed) -> Option<String> {
        let (nonce, text) = sealed.0.split_first_chunk::<NONCE_LEN>()?;
        std::iter::once(&self.current).chain(&self.former).find_map(|key| {
            let mut text = text.to_vec();
            let plaintext =
                key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(context), &mut text).ok()?;
            String::from_utf8(plaintext.to_vec()).ok()
        })
    }

    /// Like [`encrypt_named`], for a site that is not running.
    pub fn encrypt_named(&self, kind: &str, name: &str, secret: &str) -> Sealed {
        self.encrypt(&associated_data(NO_HOST, kind, name), secret)
    }

    pub(crate) fn decrypt_named(&self, kind: &str, name: &str, sealed: &Sealed) -> Option<String> {
        self.decrypt(&associated_data(NO_HOST, kind, name), sealed)
    }

    /// Decrypts the secrets of a host's fence devices.
    pub fn decrypt_devices(&self, host: HostId, devices: &[FenceDevice]) -> Result<Vec<Device>, String> {
        let open = |device: &FenceDevice| {
            let mut secrets = BTreeMap::new();
            for (option, sealed) in &device.secrets {
                let secret = self.decrypt(&associated_data(host, &device.name, option), sealed).ok_or_else(|| {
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

/// A request to a voter.
#[derive(Serialize, Deserialize)]
pub(crate) enum SecretsRequest {
    /// Encrypt the secrets that a user supplied.
    #[serde(rename = "Seal")]
    Encrypt { host: HostId, device: String, secrets: BTreeMap<String, String> },
    /// Decrypt the devices for a power order that is assigned to the caller.
    #[serde(rename = "Open")]
    FenceDevices { host: HostId, order: Seq },
    /// Decrypt the CHAP password of a storage domain, to which every host logs in.
    Domain(DomainId),
    /// Decrypt the private key of the site certificate, which every host presents.
    SiteCertificate { fingerprint: String },
    /// Decrypt the secrets of a backup repository, which every host lists for its API clients.
    Repository(String),
    /// Decrypt the secrets of a guest that the caller runs or receives.
    Guest { vm: VmId, ciphertexts: [Vec<u8>; 3] },
    /// Decrypt the CHAP password of a registered LUN, to whose target any host may log in.
    Lun(DiskId),
    /// Decrypt the user data or the unattend file of a VM, which every host shows to its admins.
    GuestDocument { document: GuestDocument, ciphertext: String },
    /// Decrypt the key of a storage domain, whose volumes any host may open.
    DomainKey(DomainId),
}

pub(crate) fn load_keys(member: &Member) -> Result<SecretKeys, String> {
    let ca = member.ca_key_store().load().map_err(|error| error.to_string())?;
    ca.map(|ca| SecretKeys::from_ca_key(ca.key_pem())).ok_or_else(|| "this host does not have the CA key".to_owned())
}

/// The decrypted fence devices of a host. Works only on a voter.
pub fn decrypted_devices(member: &Member, host: HostId) -> Result<Vec<Device>, String> {
    let fold = member.current_fold();
    let devices = fold.state.fence_devices.get(&host).map(Vec::as_slice).unwrap_or_default();
    decrypt(member, host, devices)
}

pub(super) fn decrypt(member: &Member, host: HostId, devices: &[FenceDevice]) -> Result<Vec<Device>, String> {
    load_keys(member)?.decrypt_devices(host, devices)
}

/// Webhooks and directories have no host.
const NO_HOST: HostId = HostId(0);
pub const WEBHOOK: &str = "webhook";
pub const DOMAIN: &str = "domain";
pub const LUN: &str = "lun";
pub const IMAGE_URL: &str = "image-url";
pub const DIRECTORY: &str = "directory";
pub const TOTP: &str = "totp";
pub const CERTIFICATE: &str = "certificate";
pub const REPOSITORY_KEY: &str = "repository-key";
pub const REPOSITORY_CREDENTIALS: &str = "repository-credentials";

/// Has the leader encrypt the secret of a named object. `kind` is a constant such as [`WEBHOOK`].
pub async fn encrypt_named(member: &Member, kind: &str, name: &str, secret: String) -> Result<Sealed, Problem> {
    let secrets = BTreeMap::from([(name.to_owned(), secret)]);
    let sealed = encrypt_via_leader(member, NO_HOST, kind, secrets).await?;
    sealed.into_values().next().ok_or_else(|| Problem::new(Code::Internal, "the leader returned no encrypted secret"))
}

/// Decrypts a secret from [`encrypt_named`]. Works only on a voter.
pub fn decrypt_named(member: &Member, kind: &str, name: &str, sealed: &Sealed) -> Result<String, String> {
    load_keys(member)?
        .decrypt_named(kind, name, sealed)
        .ok_or_else(|| "its secret cannot be decrypted, because a recovery lost its key; set it again".to_owned())
}

/// Has the leader encrypt the secrets of a device.
pub async fn encrypt_via_leader(
    member: &Member,
    host: HostId,
    device: &str,
    secrets: BTreeMap<String, String>,
) -> Result<BTreeMap<String, Sealed>, Problem> {
    if secrets.is_empty() {
        return Ok(BTreeMap::new());
    }
    crate::auth::deny_witness(&member.current_fold().state, member.local_host_id())?;
    let leader = member.raft_view().leader.ok_or_else(|| Problem::new(Code::NoLeader, "no leader is known"))?;
    let request = SecretsRequest::Encrypt { host, device: device.to_owned(), secrets };
    let body = serde_json::to_vec(&request).map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
    let call_result = member.node().peer_call(leader, kind::SECRETS, Bytes::from(body), REQUEST_TIMEOUT).await;
    let response = call_result
        .map_err(|error| Problem::new(Code::Retry, format!("the leader cannot encrypt the secret: {error}")))?;
    let sealed: BTreeMap<String, Vec<u8>> =
        serde_json::from_slice(&response).map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
    Ok(sealed.into_iter().map(|(option, bytes)| (option, Sealed(bytes))).collect())
}

/// Fetches the decrypted devices for a power order assigned to this host. Any voter can provide them, so the hosts that
/// are up are tried in turn.
pub async fn fetch_fence_devices(cluster: &dyn Cluster, host: HostId, order: Seq) -> Result<Vec<Device>, String> {
    let body = serde_json::to_vec(&SecretsRequest::FenceDevices { host, order }).map_err(|error| error.to_string())?;
    let mut why = "no host is up".to_owned();
    // Retry, because the other host may not have applied the order yet.
    for _ in 0..MAX_ATTEMPTS {
        let leader = lease::leader(*cluster.leadership().borrow(), cluster.host());
        let proxies = fencing::proxies(&cluster.fold().state, host);
        for peer in leader.into_iter().chain(proxies) {
            match cluster.peer_call(peer, kind::SECRETS, Bytes::from(body.clone()), REQUEST_TIMEOUT).await {
                Ok(response) => return serde_json::from_slice(&response).map_err(|error| error.to_string()),
                Err(error) => why = error.to_string(),
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    Err(format!("the fence agent was not run, because no voter authorized it: {why}"))
}

/// The CHAP password or Ceph key of a storage domain, from the leader.
pub async fn fetch_domain_secret(cluster: &dyn Cluster, domain: DomainId) -> Result<String, String> {
    fetch_storage_secret(cluster, SecretsRequest::Domain(domain)).await
}

/// The CHAP password of a registered LUN, from the leader.
pub async fn fetch_lun_secret(cluster: &dyn Cluster, lun: DiskId) -> Result<String, String> {
    fetch_storage_secret(cluster, SecretsRequest::Lun(lun)).await
}

async fn fetch_storage_secret(cluster: &dyn Cluster, request: SecretsRequest) -> Result<String, String> {
    let leader = lease::leader(*cluster.leadership().borrow(), cluster.host())
        .ok_or("cannot fetch the CHAP password or Ceph key: no leader is known")?;
    let body = serde_json::to_vec(&request).map_err(|error| error.to_string())?;
    let response = cluster.peer_call(leader, kind::SECRETS, Bytes::from(body), REQUEST_TIMEOUT).await;
    serde_json::from_slice(&response.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
}

/// The recovery key of a backup repository and its secret access key, from the leader.
pub async fn fetch_repository_secrets(cluster: &dyn Cluster, name: &str) -> Result<(String, Option<String>), String> {
    let leader = lease::leader(*cluster.leadership().borrow(), cluster.host()).ok_or("no leader is known")?;
    let body = serde_json::to_vec(&SecretsRequest::Repository(name.to_owned())).map_err(|error| error.to_string())?;
    let response = cluster.peer_call(leader, kind::SECRETS, Bytes::from(body), REQUEST_TIMEOUT).await;
    serde_json::from_slice(&response.map_err(|error| error.to_string())?).map_err(|_| "malformed response".to_owned())
}

/// The private key of the site certificate. Any voter can decrypt it, so the portal's name works without a quorum.
pub async fn fetch_site_certificate_key(member: &Member, fingerprint: &str) -> Result<String, String> {
    let mut why = match decrypt_site_certificate_key(member, fingerprint) {
        Ok(key) => return Ok(key),
        Err(why) => why,
    };
    let request = SecretsRequest::SiteCertificate { fingerprint: fingerprint.to_owned() };
    let body = Bytes::from(serde_json::to_vec(&request).map_err(|error| error.to_string())?);
    let mut voters = member.raft_view().voters;
    voters.retain(|id| *id != member.local_host_id() && !member.current_fold().state.is_witness(*id));
    for voter in voters {
        match member.node().peer_call(voter, kind::SECRETS, body.clone(), REQUEST_TIMEOUT).await {
            Ok(response) => return serde_json::from_slice(&response).map_err(|_| "malformed response".to_owned()),
            Err(error) => why = format!("no voter has decrypted its key ({error})"),
        }
    }
    Err(why)
}

fn decrypt_site_certificate_key(member: &Member, fingerprint: &str) -> Result<String, String> {
    let fold = member.current_fold();
    let certificate = fold.state.site_certificate().filter(|certificate| certificate.fingerprint == fingerprint);
    decrypt_named(member, CERTIFICATE, fingerprint, &certificate.ok_or("the certificate is not the current one")?.key)
}

/// Handles secret requests on a voter, from other hosts and from itself.
pub struct SecretsHandler(pub Weak<Member>);

impl PeerHandler for SecretsHandler {
    fn call(&self, from: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let member = self.0.clone();
        async move {
            let member = member.upgrade().ok_or_else(|| RequestRejection::new("this host is stopping"))?;
            let request =
                serde_json::from_slice(&body).map_err(|_| RequestRejection::new("malformed secrets request"))?;
            handle_request(&member, from, request).await.map(Bytes::from).map_err(RequestRejection::new)
        }
        .boxed()
    }
}

async fn handle_request(member: &Member, from: HostId, request: SecretsRequest) -> Result<Vec<u8>, String> {
    let json = match request {
        SecretsRequest::Encrypt { host, device, secrets } => {
            let keys = load_keys(member)?;
            let encrypt = |(option, secret): (&String, &String)| {
                (option.clone(), keys.encrypt(&associated_data(host, &device, option), secret).0)
            };
            serde_json::to_vec(&secrets.iter().map(encrypt).collect::<BTreeMap<_, _>>())
        }
        // The node rejects a witness, but only after this host has applied its join.
        _ if member.current_fold().state.hosts.get(&from).is_none_or(|host| host.is_witness()) => {
            return Err(format!("host {from} is a witness or unknown"));
        }
        SecretsRequest::SiteCertificate { fingerprint } => {
            serde_json::to_vec(&decrypt_site_certificate_key(member, &fingerprint)?)
        }
        SecretsRequest::Guest { vm, ciphertexts } => {
            serde_json::to_vec(&crate::guest_secrets::decrypt(member, from, vm, ciphertexts)?)
        }
        SecretsRequest::GuestDocument { document, ciphertext } => {
            serde_json::to_vec(&super::guest_documents::decrypt(member, document, &ciphertext)?)
        }
        SecretsRequest::Repository(name) => {
            let fold = member.current_fold();
            let repository = fold.state.repositories.get(&name).ok_or("the repository was removed")?;
            let credentials = repository.secret_access_key.as_ref();
            serde_json::to_vec(&(
                decrypt_named(member, REPOSITORY_KEY, &name, &repository.key)?,
                credentials.map(|sealed| decrypt_named(member, REPOSITORY_CREDENTIALS, &name, sealed)).transpose()?,
            ))
        }
        SecretsRequest::Domain(id) => {
            let sealed = member.current_fold().state.domains.get(&id).and_then(|domain| domain.secret.clone());
            serde_json::to_vec(&decrypt_named(
                member,
                DOMAIN,
                &id.to_string(),
                &sealed.ok_or("the storage domain has no CHAP password or Ceph key")?,
            )?)
        }
        SecretsRequest::DomainKey(id) => serde_json::to_vec(&super::domain_keys::decrypt(member, id)?),
        SecretsRequest::Lun(id) => {
            let sealed = member.current_fold().state.luns.get(&id).and_then(|lun| lun.secret.clone());
            serde_json::to_vec(&decrypt_named(
                member,
                LUN,
                &id.to_string(),
                &sealed.ok_or("the LUN has no CHAP password")?,
            )?)
        }
        SecretsRequest::FenceDevices { host, order } => {
            // A host that was disconnected may send itself a request for an order that ended long ago, so read
            // linearizably.
            let fold = member.read_linearizable().await.map_err(|problem| problem.detail_with_action())?;
            let power_order = fold.state.power_orders.get(&host);
            let Some(power_order) = power_order.filter(|power_order| {
                power_order.at == order && power_order.proxy_host == from && power_order.outcome.is_none()
            }) else {
                return Err(format!("host {from} has no such order as of seq {}", fold.head.seq));
            };
            // An order can wait for a crash dump for many minutes. The leader repeats it after `site fencing arm`.
            let is_automatic_off =
                power_order.action == statemachine::state::PowerAction::Off && !power_order.is_requested;
            if is_automatic_off && !fold.state.disarmed.is_empty() {
                return Err(
                    "fencing was disarmed after the power-off was ordered; run `quorate site fencing arm`".to_owned()
                );
            }
            // The proxy gets only the devices that the order may use, so an unverified one cannot report success.
            let usable_devices = fencing::devices_for(&fold.state, host, power_order.action, power_order.is_requested);
            serde_json::to_vec(&decrypt(member, host, &usable_devices.into_iter().cloned().collect::<Vec<_>>())?)
        }
    };
    json.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_decrypts_only_with_its_key_and_context() {
        let (seal, other) = (SecretKeys::from_ca_key("key"), SecretKeys::from_ca_key("another key"));
        let here = associated_data(HostId(3), "ipmi", "password");
        let sealed = seal.encrypt(&here, "s3cret");
        assert!(!sealed.0.windows(6).any(|bytes| bytes == b"s3cret"));
        assert_ne!(sealed, seal.encrypt(&here, "s3cret"), "equal secrets have different ciphertexts");
        assert_eq!(seal.decrypt(&here, &sealed).as_deref(), Some("s3cret"));
        assert_eq!(seal.decrypt(&associated_data(HostId(4), "ipmi", "password"), &sealed), None);
        assert_eq!(other.decrypt(&here, &sealed), None);
        assert_eq!(seal.decrypt(&here, &Sealed(vec![1, 2])), None);
    }
}
