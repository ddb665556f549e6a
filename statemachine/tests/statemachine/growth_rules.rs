//! Limits of a full site: a change to all of its VMs must fit into one batch, and old tokens are pruned.

use std::sync::Arc;

use statemachine::batch::MAX_BATCH_LEN;
use statemachine::command::{Actor, Command, HostFacts, ReportId, Request};
use statemachine::event::{TokenCreated, VmDefined, VmPermitGranted};
use statemachine::evolve;
use statemachine::fold::Decision;
use statemachine::ids::{HostId, Seq, TokenId, VmId};
use statemachine::state::{
    Created, Desired, Fingerprint, ReleaseClass, RunStrategy, Token, TokenPurpose, TokenStatus, VmSpec,
};
use uuid::Uuid;

use crate::cluster::{Cluster, boot};

/// The maximum number of VMs in a site.
const VMS: u64 = 20_000;

#[test]
fn the_reboot_of_a_host_with_every_vm_fits_into_one_batch() {
    let mut cluster = Cluster::of(2);
    let (host, spec) = (HostId(1), Arc::new(VmSpec::default()));
    let state = &mut cluster.fold.state;
    let home = *state.clusters.iter().next().expect("the first cluster").0;
    for number in 1..=VMS {
        let (vm, at) = (
            VmId(Uuid::from_u128(u128::MAX - u128::from(number))),
            evolve::BatchPosition { seq: Seq(number << 32), at_ms: 1 },
        );
        let name = format!("vm{number}");
        let (spec, run_strategy) = (spec.clone(), RunStrategy::Manual);
        evolve::evolve(state, &VmDefined { vm, name, cluster: home, spec, run_strategy }.into(), at);
        state.vms.update(&vm, |vm| vm.desired = Desired::Running);
        let granted = VmPermitGranted { vm, host, boot: boot(1), release: ReleaseClass::Operator };
        evolve::evolve(state, &granted.into(), at);
    }
    let facts = HostFacts { boot: boot(99), ..state.hosts.get(&host).expect("joined").facts.clone() };
    let report = ReportId { host, boot: facts.boot, counter: 1 };
    let command = Command::ReportHost { report, facts };
    let request = Request { actor: Actor::Host(host), origin: host, idempotency: None, command };
    let Decision::Batch { encoded, .. } = cluster.fold.decide(&request, 1) else {
        panic!("the reboot produces a batch")
    };
    let bytes = encoded.as_bytes().len();
    assert!(bytes > 1 << 20, "the batch must release every permit, but has only {bytes} bytes");
    // Each VM could also have been migrating or suspended, which adds two events.
    assert!(2 * bytes < MAX_BATCH_LEN, "{bytes} bytes");
    assert!(encoded.decode().is_ok());
}

#[test]
fn unusable_tokens_are_pruned_oldest_first() {
    let mut cluster = Cluster::of(1);
    let tokens: Vec<TokenId> =
        (0..Token::MAX_RETAINED as u64 + 300).map(|number| create(&mut cluster, number)).collect();
    let state = &mut cluster.fold.state;
    assert_eq!(state.tokens.len(), Token::MAX_RETAINED);
    assert_eq!(state.tokens.get(&tokens[0]).map(|token| token.status), Some(TokenStatus::Valid));
    assert!(!state.tokens.contains(&tokens[1]) && state.tokens.contains(&tokens[Token::MAX_RETAINED]));

    // The replay of a log from below level 4 prunes nothing.
    state.site.as_mut().expect("a site").feature_level = 3;
    let (token, purpose) = (TokenId(1 << 20), TokenPurpose::Viewer);
    let created = TokenCreated { token, purpose, secret_hash: [7; 32], expires_ms: u64::MAX, note: String::new() };
    evolve::evolve(state, &created.into(), evolve::BatchPosition { seq: Seq(token.0), at_ms: 1 });
    assert_eq!(state.tokens.len(), Token::MAX_RETAINED + 1);
}

/// Creates a token. All but the first are revoked immediately.
fn create(cluster: &mut Cluster, number: u64) -> TokenId {
    let secret_hash = Fingerprint::compute(&number.to_le_bytes()).0;
    let create =
        Command::TokenCreate { purpose: TokenPurpose::Viewer, secret_hash, ttl_ms: 1 << 30, note: String::new() };
    let Some(Created::Token(token)) = cluster.root(create).expect("a token").created else { panic!("it has an id") };
    if number > 0 {
        cluster.root(Command::TokenRevoke { token }).expect("revoked");
    }
    token
}
