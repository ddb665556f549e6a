//! The write-only values of a VM. The log has them encrypted. The leader decrypts them only for the host that runs the
//! guest or receives it in a migration (ADR 0084).

use std::time::Duration;

use bytes::Bytes;
use hostd_api::Problem;
use serde::de::DeserializeOwned;
use statemachine::State;
use statemachine::first_boot::PlainSecrets;
use statemachine::ids::{HostId, VmId};
use statemachine::state::{GuestSecret, Sealed, VmSpec};

use crate::cluster::{Cluster, ClusterRequestError};
use crate::member::Member;
use crate::peer::kind;
use crate::power::secrets::{self, SecretsRequest};
use crate::{lease, sha_crypt};

/// Part of each encryption. The VM's ID is not, because copies of a VM share its ciphertext.
pub(super) const KIND: &str = "guest";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// Longer than an election.
pub(super) const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// Has the leader encrypt a value. `field` is one of [`VmSpec::SECRET_FIELDS`].
pub async fn encrypt(member: &Member, field: &str, text: &str) -> Result<GuestSecret, Problem> {
    Ok(GuestSecret::from_ciphertext(secrets::encrypt_named(member, KIND, field, text.to_owned()).await?.0))
}

/// Has the leader decrypt the secrets of `spec`. Every start and migration needs a leader anyway, for its permit.
pub async fn fetch(cluster: &dyn Cluster, vm: VmId, spec: &VmSpec) -> Result<PlainSecrets, String> {
    if !spec.has_secrets() {
        return Ok(PlainSecrets::default());
    }
    let request = SecretsRequest::Guest { vm, ciphertexts: ciphertexts(spec) };
    let response: DecryptedSecrets = call_leader(cluster, &request, RETRY_TIMEOUT)
        .await
        .map_err(|error| format!("the leader has not decrypted the guest's secrets ({error}); start the VM again"))?;
    let [password, product_key, domain_password] = response?;
    let password_hash = match password.is_empty() || sha_crypt::is_hash(&password) {
        true => password.clone(),
        // The ciphertext starts with a random nonce, and is the same for a migration's target.
        false => sha_crypt::hash(&password, &sha_crypt::derive_salt(spec.password.ciphertext())),
    };
    Ok(PlainSecrets { password, password_hash, product_key, domain_password })
}

/// Retries until `retry_limit` has passed.
pub(super) async fn call_leader<T: DeserializeOwned>(
    cluster: &dyn Cluster,
    request: &SecretsRequest,
    retry_limit: Duration,
) -> Result<T, String> {
    let body = Bytes::from(serde_json::to_vec(request).map_err(|error| error.to_string())?);
    let deadline = tokio::time::Instant::now() + retry_limit;
    loop {
        let leader = lease::leader(*cluster.leadership().borrow(), cluster.host());
        let result = match leader {
            Some(leader) => cluster.peer_call(leader, kind::SECRETS, body.clone(), REQUEST_TIMEOUT).await,
            None => Err(ClusterRequestError("no leader is known".to_owned())),
        };
        match result {
            Ok(response) => return serde_json::from_slice(&response).map_err(|_| "malformed response".to_owned()),
            Err(error) if tokio::time::Instant::now() >= deadline => return Err(error.to_string()),
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

/// The values in the order of [`VmSpec::SECRET_FIELDS`], or a failure that a retry cannot change.
type DecryptedSecrets = Result<[String; 3], String>;

fn ciphertexts(spec: &VmSpec) -> [Vec<u8>; 3] {
    spec.secrets().map(|secret| secret.ciphertext().to_vec())
}

/// Whether `host` runs or receives the guest of `vm`, and these are that guest's secrets.
fn is_read_allowed(state: &State, host: HostId, vm: VmId, requested: &[Vec<u8>; 3]) -> bool {
    state.vms.get(&vm).is_some_and(|stored_vm| {
        let is_target = state.migrations.get(&vm).is_some_and(|migration| migration.to == host);
        (is_target || stored_vm.permit.is_some_and(|permit| permit.host == host))
            && state.active_or_suspended_spec(&vm, stored_vm).is_some_and(|spec| ciphertexts(spec) == *requested)
    })
}

/// The leader's side of [`fetch`].
pub(crate) fn decrypt(
    member: &Member,
    from: HostId,
    vm: VmId,
    requested: [Vec<u8>; 3],
) -> Result<DecryptedSecrets, String> {
    if !is_read_allowed(&member.current_fold().state, from, vm, &requested) {
        return Err(format!("host {from} neither runs nor receives this guest"));
    }
    let (keys, mut texts) = (secrets::load_keys(member)?, <[String; 3]>::default());
    for ((field, ciphertext), text) in VmSpec::SECRET_FIELDS.into_iter().zip(requested).zip(&mut texts) {
        if ciphertext.is_empty() {
            continue;
        }
        let Some(plain) = keys.decrypt_named(KIND, field, &Sealed(ciphertext)) else {
            return Ok(Err(format!(
                "the VM's {field} cannot be decrypted, because a recovery lost its key; set it again or remove it with \
                 `quorate vm set`"
            )));
        };
        *text = plain;
    }
    Ok(Ok(texts))
}

#[cfg(test)]
mod tests {
    use statemachine::state::ReleaseClass;

    use super::*;
    use crate::test_site::{self, Site};

    #[test]
    fn a_host_gets_only_the_secrets_of_its_own_guests() {
        let site = Site::with_hosts(2);
        let hosts: Vec<HostId> = site.current_fold().state.hosts.iter().map(|(id, _)| *id).collect();
        let with = |byte| {
            let password = GuestSecret::from_ciphertext(vec![byte; 40]);
            VmSpec { password, ..test_site::spec(ReleaseClass::Operator) }
        };
        let vm = site.define("web", with(1));
        let may = |host, byte| is_read_allowed(&site.current_fold().state, host, vm, &ciphertexts(&with(byte)));
        assert!(!may(hosts[0], 1));
        site.start(vm, hosts[0]);
        assert_eq!([may(hosts[0], 1), may(hosts[0], 2), may(hosts[1], 1)], [true, false, false]);
    }
}
