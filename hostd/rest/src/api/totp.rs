//! `/v1/session/totp` and `/v1/users/{user}/totp`: two-factor authentication of local users.

use hostd_api::credentials::{RecoveryCodes, TotpConfirmation, TotpEnableBody, TotpSecret, TotpStatus};
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::credentials;

routes! {
    tag: "session";

    /// Whether the calling user has enabled two-factor authentication.
    GET "/v1/session/totp" [FilteredRead]
    show(reader) -> TotpStatus
        => reader.totp_status()?;

    /// Generates a secret for the calling user's authenticator app. Changes nothing.
    POST "/v1/session/totp/secret" [FilteredRead]
    secret(reader) -> TotpSecret
        => reader.new_totp_secret()?;

    /// Enables two-factor authentication for the calling user, and ends their other sessions.
    POST "/v1/session/totp/enable" [Reauthenticate]
    enable((reader, attempt), body: Body<TotpEnableBody>) -> RecoveryCodes
        => reader.enable_totp(attempt.address, body).await?;

    /// Disables two-factor authentication for the calling user, and ends their other sessions.
    POST "/v1/session/totp/disable" [Reauthenticate]
    disable((reader, attempt), body: Body<TotpConfirmation>) -> TotpStatus
        => reader.disable_totp(attempt.address, body).await?;

    /// Replaces all recovery codes of the calling user.
    POST "/v1/session/totp/recovery-codes" [Reauthenticate]
    recovery_codes((reader, attempt), body: Body<TotpConfirmation>) -> RecoveryCodes
        => reader.replace_recovery_codes(attempt.address, body).await?;

    /// Removes the second factor of a user who has lost it, and ends their sessions.
    DELETE "/v1/users/{user}/totp" [Administer] { tag: "people" }
    reset(writer, user: Path("")) -> WriteResponse
        => credentials::reset_totp(&writer, &user).await?;
}
