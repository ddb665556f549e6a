//! Tests of the second factor: every use of a password needs a code, a code is valid once, and guesses are delayed.

use statemachine::command::{AccountAction, Actor, AuthCommand, AuthProof, CodeCheck, Command, UserChange};
use statemachine::ids::{HostId, TokenId};
use statemachine::state::{Fingerprint, Sealed};

use crate::cluster::Cluster;
use crate::samples::users::account;

const ENROLLED_STEP: u64 = 100;

fn password() -> Sealed {
    Sealed(vec![1])
}

fn code(step: u64) -> Option<CodeCheck> {
    Some(CodeCheck::Totp { secret: Sealed(vec![2]), step })
}

fn recovery(number: u8) -> Option<CodeCheck> {
    Some(CodeCheck::Recovery { hash: Sealed(vec![number]) })
}

fn recovery_codes(first: u8) -> Vec<Sealed> {
    (first..first + 10).map(|number| Sealed(vec![number])).collect()
}

fn submit(cluster: &mut Cluster, token: Option<TokenId>, command: Command) -> Result<(), String> {
    let actor = Actor::User { name: account("ann"), token, address: None };
    cluster.submit(actor, HostId(1), command).map(drop).map_err(|rejection| rejection.to_string())
}

fn with_credentials(code: Option<CodeCheck>, action: AccountAction) -> Command {
    AuthCommand::WithCredentials { proof: AuthProof::Password(password()), code, action }.into()
}

/// The new session. `None` if the attempt was only counted.
fn sign_in(cluster: &mut Cluster, code: Option<CodeCheck>) -> Result<Option<TokenId>, String> {
    let secret_hash = Fingerprint::compute(&cluster.fold.head.seq.0.to_be_bytes()).0;
    submit(cluster, None, with_credentials(code, AccountAction::SignIn { secret_hash }))?;
    Ok(cluster.fold.state.token_by_hash(&secret_hash).map(|(id, _)| id))
}

fn is_valid(cluster: &Cluster, token: TokenId) -> bool {
    cluster.fold.state.tokens.get(&token).is_some_and(|token| token.unusable_reason(cluster.clock_ms).is_none())
}

fn add_ann(cluster: &mut Cluster) {
    let change = UserChange { password: Some(password()), ..UserChange::default() };
    cluster.root(Command::UserSet { user: account("ann"), change }).unwrap();
}

/// A site where `ann` has enabled TOTP, and the session in which she did.
fn site() -> (Cluster, TokenId) {
    let mut cluster = Cluster::of(1);
    add_ann(&mut cluster);
    let [other, own] = [(); 2].map(|()| sign_in(&mut cluster, None).unwrap().unwrap());
    let enable =
        AccountAction::TotpEnable { secret: Sealed(vec![2]), step: ENROLLED_STEP, recovery_codes: recovery_codes(10) };
    submit(&mut cluster, Some(own), with_credentials(None, enable)).unwrap();
    assert_eq!([other, own].map(|token| is_valid(&cluster, token)), [false, true]);
    (cluster, own)
}

#[test]
fn no_command_accepts_the_password_without_a_correct_code() {
    let (mut cluster, session) = site();
    let (secret_hash, new) = ([9; 32], Sealed(vec![3]));
    for (token, command) in [
        (None, Command::UserSignIn { secret_hash, proof: AuthProof::Password(password()) }),
        (Some(session), Command::PasswordChange { old: password(), new: new.clone() }),
    ] {
        assert!(submit(&mut cluster, token, command).unwrap_err().contains("enter a code"));
    }
    let before = cluster.fold.state.clone();
    for action in [
        AccountAction::SignIn { secret_hash },
        AccountAction::Login { secret_hash },
        AccountAction::PasswordChange { new },
        AccountAction::TotpDisable,
        AccountAction::RecoveryCodesReplace { recovery_codes: recovery_codes(20) },
    ] {
        let error = submit(&mut cluster, Some(session), with_credentials(None, action.clone())).unwrap_err();
        assert!(error.contains("enter a code"), "{action:?}: {error}");
        submit(&mut cluster, Some(session), with_credentials(Some(CodeCheck::Wrong), action)).unwrap();
    }
    let (after, totp) = (&cluster.fold.state, cluster.fold.state.totp.get(&account("ann")).unwrap());
    assert_eq!((&after.users, &after.tokens), (&before.users, &before.tokens));
    assert_eq!((totp.failures, &totp.recovery_codes), (5, &recovery_codes(10)));
}

#[test]
fn a_code_is_valid_once_and_only_for_the_current_secret() {
    let (mut cluster, _) = site();
    assert!(sign_in(&mut cluster, code(ENROLLED_STEP)).unwrap_err().contains("already used"));
    assert!(sign_in(&mut cluster, code(102)).unwrap().is_some());
    for used in [code(102), code(101), Some(CodeCheck::Totp { secret: Sealed(vec![7]), step: 103 })] {
        assert!(sign_in(&mut cluster, used).unwrap_err().contains("already used"));
    }
}

#[test]
fn recovery_codes_are_valid_once_and_until_they_are_replaced() {
    let (mut cluster, session) = site();
    for number in [13, 14, 10] {
        assert!(sign_in(&mut cluster, recovery(number)).unwrap().is_some());
        assert!(sign_in(&mut cluster, recovery(number)).unwrap_err().contains("already used"));
    }
    let replace = AccountAction::RecoveryCodesReplace { recovery_codes: recovery_codes(20) };
    submit(&mut cluster, Some(session), with_credentials(recovery(11), replace)).unwrap();
    assert!(sign_in(&mut cluster, recovery(12)).is_err());
    assert_eq!(cluster.fold.state.totp.get(&account("ann")).unwrap().recovery_codes, recovery_codes(20));
}

#[test]
fn during_the_doubling_delay_correct_and_wrong_codes_get_the_same_response() {
    let (mut cluster, _) = site();
    for _ in 0..4 {
        assert_eq!(sign_in(&mut cluster, Some(CodeCheck::Wrong)), Ok(None));
    }
    for seconds in [30, 60, 120, 240, 480, 960, 1920, 3600, 3600] {
        assert_eq!(sign_in(&mut cluster, Some(CodeCheck::Wrong)), Ok(None));
        let error = format!("permission denied for user ann@local: too many wrong codes; wait {seconds} seconds");
        for attempt in [code(101), Some(CodeCheck::Wrong)] {
            assert_eq!(sign_in(&mut cluster, attempt), Err(error.clone()));
        }
        cluster.clock_ms += seconds * 1000;
    }
    assert_eq!(sign_in(&mut cluster, Some(CodeCheck::Wrong)), Ok(None));
    assert!(sign_in(&mut cluster, recovery(10)).unwrap().is_some(), "a recovery code ends the delay");
    assert_eq!(sign_in(&mut cluster, Some(CodeCheck::Wrong)), Ok(None));
    assert!(sign_in(&mut cluster, code(101)).unwrap().is_some());
}

#[test]
fn a_reset_or_the_deletion_of_the_user_removes_the_second_factor_but_a_new_password_does_not() {
    let user = account("ann");
    for command in [AuthCommand::TotpReset { user: user.clone() }.into(), Command::UserRemove { user }] {
        let (mut cluster, _) = site();
        add_ann(&mut cluster);
        assert!(sign_in(&mut cluster, None).is_err());
        let session = sign_in(&mut cluster, code(101)).unwrap().unwrap();
        cluster.root(command).unwrap();
        assert!(!is_valid(&cluster, session));
        add_ann(&mut cluster);
        assert!(sign_in(&mut cluster, None).unwrap().is_some());
    }
}
