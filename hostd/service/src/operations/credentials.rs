//! Every operation that accepts a user's password. All of them end in [`submit`], which also requires the second
//! factor.

use std::net::IpAddr;

use hostd_api::credentials::{
    LoginResponse, PasswordChange, RecoveryCodes, SignInBody, TotpConfirmation, TotpEnableBody, TotpSecret, TotpStatus,
};
use hostd_api::problem::Code;
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, SecretText};
use statemachine::command::{AccountAction, Actor, AuthCommand, AuthProof, CodeCheck};
use statemachine::fold::CommandResponse;
use statemachine::state::Account;

use super::sessions::{NewSession, complete_sign_in};
use super::tokens::new_secret;
use super::{FilteredReader, Writer};
use crate::host::Host;
use crate::users::{self, Credentials, password, totp};

/// Signs a browser in as a local or LDAP user.
pub async fn sign_in(host: &Host, address: IpAddr, body: SignInBody) -> Result<NewSession, Problem> {
    create_session(host, address, body, |secret_hash| AccountAction::SignIn { secret_hash }).await
}

/// Like [`sign_in`], but the session is a bearer token.
pub async fn login(host: &Host, address: IpAddr, body: SignInBody) -> Result<LoginResponse, Problem> {
    let new_session = create_session(host, address, body, |secret_hash| AccountAction::Login { secret_hash }).await?;
    Ok(LoginResponse { token: new_session.secret, session: new_session.session })
}

async fn create_session(
    host: &Host,
    address: IpAddr,
    body: SignInBody,
    action: fn([u8; 32]) -> AccountAction,
) -> Result<NewSession, Problem> {
    let ((name, proof), secret) = (identify(host, address, &body).await?, new_secret());
    let actor = Actor::User { name: name.clone(), token: None, address: Some(address) };
    let result = submit(host, actor, &name, proof, body.code.as_ref(), action(secret.hash())).await;
    // The request for a code is the first step of a sign-in, not a wrong guess.
    if result.as_ref().is_err_and(|problem| problem.is(Code::CodeRequired)) {
        host.sign_ins.refund_attempt(address);
    }
    complete_sign_in(host, result?, secret, address).await
}

async fn identify(host: &Host, address: IpAddr, body: &SignInBody) -> Result<(Account, AuthProof), Problem> {
    super::access::deny_on_witness(host)?;
    let (mut credentials, directory_suffix) =
        (SignInBody { code: None, ..body.clone() }, format!("@{}", body.directory));
    credentials.user = credentials.user.trim().trim_end_matches(&directory_suffix).to_owned();
    if credentials.directory != Account::LOCAL {
        let identified = users::identify(&host.member, Credentials::Password(credentials)).await;
        // During an outage of the directory, retries from behind one proxy must not lock local users out.
        if identified.as_ref().is_err_and(|problem| problem.status >= 500) {
            host.sign_ins.refund_attempt(address);
        }
        return identified;
    }
    let name = Account::user(&(credentials.user + &directory_suffix)).map_err(|_| password::wrong_password())?;
    let proof = check_password(host, &name, &credentials.password).await?;
    Ok((name, proof))
}

async fn check_password(host: &Host, name: &Account, entered_password: &SecretText) -> Result<AuthProof, Problem> {
    // Read linearizably, so that a password or a second factor that was just set on another host counts.
    let hash = host.member.read_linearizable().await?.state.users.get(name).and_then(|user| user.password.clone());
    password::check(entered_password, hash).await.map(AuthProof::Password)
}

/// Proposes the action of a user whose password is correct.
async fn submit(
    host: &Host,
    actor: Actor,
    name: &Account,
    proof: AuthProof,
    code: Option<&SecretText>,
    action: AccountAction,
) -> Result<CommandResponse, Problem> {
    let member = &host.member;
    let second_factor = member.current_fold().state.totp.get(name).cloned();
    let code = match (second_factor, code.map(|code| code.expose().trim()).filter(|code| !code.is_empty())) {
        (None, _) => None,
        (Some(second_factor), Some(code)) => Some(totp::check(member, name, &second_factor, code).await?),
        (Some(_), None) => {
            let problem = Problem::new(Code::CodeRequired, format!("{name} has enabled two-factor authentication"));
            return Err(problem
                .action("enter the code from the authenticator app, or a recovery code")
                .with_field("code"));
        }
    };
    let is_wrong = code == Some(CodeCheck::Wrong);
    let command = AuthCommand::WithCredentials { proof, code, action }.into();
    let response = member.propose(actor, None, command).await?;
    if is_wrong { Err(totp::wrong_code()) } else { Ok(response) }
}

/// Operations on the caller's own credentials.
impl FilteredReader {
    fn local_user(&self, address: Option<IpAddr>) -> Result<(Actor, Account), Problem> {
        let member = &self.host.member;
        let actor = self.caller.audit_actor(&member.current_fold().state, member.local_host_id(), address);
        match &actor {
            Actor::User { name, .. } if name.is_local() => Ok((actor.clone(), name.clone())),
            Actor::User { name, .. } => {
                let message = format!("the credentials of {name} are managed by its directory");
                Err(Problem::new(Code::BadRequest, message).action("change them there"))
            }
            _ => Err(Problem::new(Code::BadRequest, "only users have passwords and two-factor authentication")
                .action("sign in as a local user, in the portal or with `quorate login --user NAME`")),
        }
    }

    /// Executes `action` if the caller's password and code are correct.
    async fn submit_with_password(
        &self,
        address: IpAddr,
        password: &SecretText,
        code: Option<&SecretText>,
        action: impl Future<Output = Result<AccountAction, Problem>>,
    ) -> Result<(), Problem> {
        let (actor, name) = self.local_user(Some(address))?;
        let proof = check_password(&self.host, &name, password).await?;
        submit(&self.host, actor, &name, proof, code, action.await?).await?;
        self.host.sign_ins.refund_attempt(address);
        Ok(())
    }

    /// Changes the caller's password, and ends their other sessions.
    pub async fn set_password(&self, address: IpAddr, body: PasswordChange) -> Result<(), Problem> {
        let action = async { Ok(AccountAction::PasswordChange { new: password::hash(&body.new).await? }) };
        self.submit_with_password(address, &body.old, body.code.as_ref(), action).await
    }

    pub fn totp_status(&self) -> Result<TotpStatus, Problem> {
        let (_, name) = self.local_user(None)?;
        let remaining_codes =
            self.host.member.current_fold().state.totp.get(&name).map(|totp| totp.recovery_codes.len() as u32);
        Ok(TotpStatus { enabled: remaining_codes.is_some(), recovery_codes_left: remaining_codes.unwrap_or(0) })
    }

    /// Rejects early, before the user has added a useless secret to their app.
    fn require_totp_disabled(&self) -> Result<(), Problem> {
        match self.totp_status()?.enabled {
            true => Err(Problem::new(Code::BadRequest, "two-factor authentication is already enabled")
                .action("to move it to another device, disable it first")),
            false => Ok(()),
        }
    }

    pub fn new_totp_secret(&self) -> Result<TotpSecret, Problem> {
        self.require_totp_disabled()?;
        let ((_, name), fold) = (self.local_user(None)?, self.host.member.current_fold());
        Ok(totp::new_secret(fold.state.site.as_ref().map_or("", |site| &site.name), &name))
    }

    pub async fn enable_totp(&self, address: IpAddr, body: TotpEnableBody) -> Result<RecoveryCodes, Problem> {
        self.require_totp_disabled()?;
        let (_, name) = self.local_user(None)?;
        let (recovery_codes, hashes) = totp::new_recovery_codes(&name);
        let action = async {
            let (secret, step) = totp::confirm_enrollment(&self.host.member, &name, &body.secret, &body.code).await?;
            Ok(AccountAction::TotpEnable { secret, step, recovery_codes: hashes })
        };
        self.submit_with_password(address, &body.password, None, action).await?;
        Ok(RecoveryCodes { recovery_codes })
    }

    pub async fn disable_totp(&self, address: IpAddr, body: TotpConfirmation) -> Result<TotpStatus, Problem> {
        self.submit_with_password(address, &body.password, Some(&body.code), async { Ok(AccountAction::TotpDisable) })
            .await?;
        Ok(TotpStatus { enabled: false, recovery_codes_left: 0 })
    }

    pub async fn replace_recovery_codes(
        &self,
        address: IpAddr,
        body: TotpConfirmation,
    ) -> Result<RecoveryCodes, Problem> {
        let (recovery_codes, hashes) = totp::new_recovery_codes(&self.local_user(None)?.1);
        let action = async { Ok(AccountAction::RecoveryCodesReplace { recovery_codes: hashes }) };
        self.submit_with_password(address, &body.password, Some(&body.code), action).await?;
        Ok(RecoveryCodes { recovery_codes })
    }
}

pub async fn reset_totp(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    writer.write(AuthCommand::TotpReset { user: super::users::parse_user(name)? }.into()).await
}
