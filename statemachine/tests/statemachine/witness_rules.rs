//! A witness votes and does nothing else.

use statemachine::command::{Actor, Command};
use statemachine::fencing;
use statemachine::ids::{DataCenterId, HostId};
use statemachine::rejection::Rejection;
use statemachine::state::{Capacity, Fingerprint, RunStrategy, Session, SignedInBy, TokenPurpose};

use crate::cluster::Cluster;

fn join(cluster: &mut Cluster, secret_hash: [u8; 32], number: u16, capacity: Capacity) -> Result<HostId, Rejection> {
    let mut candidate = Cluster::candidate(number);
    candidate.facts.capacity = capacity;
    cluster.submit(Actor::JoiningHost, HostId(1), Command::HostJoin { secret_hash, candidate })?;
    Ok(cluster.fold.state.host_by_name(&format!("host{number}")).expect("it joined").0)
}

fn report(cluster: &mut Cluster, host: HostId, capacity: Capacity) -> Result<(), Rejection> {
    let mut facts = cluster.fold.state.hosts.get(&host).expect("it joined").facts.clone();
    facts.capacity = capacity;
    let report = cluster.report(host);
    cluster.submit(Actor::Host(host), host, Command::ReportHost { report, facts }).map(drop)
}

pub(crate) fn site_with_witness(hosts: u16) -> (Cluster, HostId) {
    let mut cluster = Cluster::of(hosts);
    let token = cluster.token(TokenPurpose::Join, 60_000);
    let witness = join(&mut cluster, token, 9, Capacity::WITNESS).expect("a fresh token");
    report(&mut cluster, witness, Capacity::WITNESS).expect("its first report");
    (cluster, witness)
}

const SOME_CAPACITY: Capacity = Capacity { cpu_threads: 4, memory_mib: 2048 };

#[test]
fn a_witness_gets_no_guest_no_spm_role_and_no_fence_credentials() {
    let (mut cluster, witness) = site_with_witness(2);
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Manual)).expect("a definition");
    let start = Command::VmStart { vm: cluster.vm("web"), host: Some(witness) };
    let error = cluster.root(start).expect_err("it is a witness").to_string();
    assert!(error.contains("is a witness"), "{error}");
    cluster.duty(Command::SpmGrant { data_center: DataCenterId(1), host: witness }).expect_err("it is a witness");
    let outlook = |voter| {
        statemachine::fencing::protection::HaProtection::new(&cluster.fold.state, &[voter]).failover_summary(witness)
    };
    let (as_voter, as_learner) = (outlook(witness), outlook(cluster.host(0)));
    assert!(as_voter.contains("it votes") && as_learner.contains("it does not vote"), "{as_voter}; {as_learner}");
    assert_eq!(fencing::proxies(&cluster.fold.state, cluster.host(1)).collect::<Vec<_>>(), [cluster.host(0)]);
}

#[test]
fn a_site_has_one_witness_at_most_and_never_only_a_witness() {
    let (mut cluster, _) = site_with_witness(1);
    let token = cluster.token(TokenPurpose::Join, 60_000);
    let error = join(&mut cluster, token, 10, Capacity::WITNESS).expect_err("a second witness").to_string();
    assert!(error.contains("already has the witness host9"), "{error}");
    let host = cluster.host(0);
    cluster.root(Command::HostMaintenance { host }).expect("it is active");
    let error = cluster.root(Command::HostRemove { host }).expect_err("the last host").to_string();
    assert!(error.contains("only a witness would remain"), "{error}");
}

#[test]
fn only_a_recovery_changes_the_role_of_a_member() {
    let mut cluster = Cluster::of(2);
    let token = cluster.token(TokenPurpose::Join, 60_000);
    let witness = join(&mut cluster, token, 9, Capacity::WITNESS).expect("a fresh token");
    assert_eq!(join(&mut cluster, token, 9, Capacity::WITNESS), Ok(witness));
    let error = join(&mut cluster, token, 9, SOME_CAPACITY).expect_err("another role").to_string();
    assert!(error.contains("started its join with --witness"), "{error}");
    report(&mut cluster, witness, SOME_CAPACITY).expect_err("it would get the CA key");
    let host = cluster.host(1);
    report(&mut cluster, host, Capacity::WITNESS).expect_err("it may run guests");

    let generation = cluster.fold.state.site.as_ref().expect("a site").generation + 1;
    let recover = Command::SiteRecover { generation, ca: Fingerprint([1; 32]) };
    cluster.submit(Actor::LeaderTask(witness), witness, recover).expect("the others are off");
    report(&mut cluster, witness, SOME_CAPACITY).expect("it is the only host");
    assert!(cluster.fold.state.accepts_guests(witness));
}

#[test]
fn an_earlier_session_of_root_on_a_witness_submits_no_command() {
    let (mut cluster, witness) = site_with_witness(2);
    let (host, secret_hash) = (cluster.host(0), [7; 32]);
    cluster.root(Command::SignIn { secret_hash }).expect("root on a host");
    let session = cluster.fold.state.token_by_hash(&secret_hash).expect("it signed in").0;
    let define = |name: &str| Cluster::define(name, 1, 64, RunStrategy::Manual);
    cluster.submit(Actor::Token(session), host, define("web")).expect("the session of an admin");
    cluster.fold.state.sessions.insert(session, Session { by: SignedInBy::Root(witness) });
    let result = cluster.submit(Actor::Token(session), host, define("db"));
    assert!(matches!(result, Err(Rejection::Forbidden { .. })), "{result:?}");
}
