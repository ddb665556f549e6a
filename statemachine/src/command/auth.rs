//! Commands for the second factor of users and for the site certificate. Level 12; new variants go last.

use serde::{Deserialize, Serialize};

use super::{AuthProof, Command};
use crate::state::{Account, Sealed, SiteCertificate};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthCommand {
    /// Sets or replaces the site certificate.
    CertificateSet {
        certificate: SiteCertificate,
    },
    CertificateRemove,
    /// An administrator removes the second factor of a user.
    TotpReset {
        user: Account,
    },
    /// An action for which the calling user has just presented their credentials. With a wrong code the command is
    /// accepted, so that the failure is counted, but the action is not executed.
    WithCredentials {
        proof: AuthProof,
        code: Option<CodeCheck>,
        action: AccountAction,
    },
}

/// The result of comparing the code that a user entered. The rules decide whether a matching code is still valid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CodeCheck {
    Wrong,
    /// It is the code of this encrypted secret at this time step.
    Totp {
        secret: Sealed,
        step: u64,
    },
    /// It has the format of a recovery code, and this hash.
    Recovery {
        hash: Sealed,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountAction {
    /// Creates a browser session.
    SignIn {
        secret_hash: [u8; 32],
    },
    /// Creates a session for `quorate login`.
    Login {
        secret_hash: [u8; 32],
    },
    PasswordChange {
        new: Sealed,
    },
    /// The user has confirmed `secret` with the code of `step`.
    TotpEnable {
        secret: Sealed,
        step: u64,
        recovery_codes: Vec<Sealed>,
    },
    TotpDisable,
    RecoveryCodesReplace {
        recovery_codes: Vec<Sealed>,
    },
}

impl From<AuthCommand> for Command {
    fn from(command: AuthCommand) -> Command {
        Command::Auth(Box::new(command))
    }
}
