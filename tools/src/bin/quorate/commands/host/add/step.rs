//! `quorate host add-step`: the steps of `host add` that run on the new host.
//!
//! The two sides can be of different releases, so these JSON types may only gain optional fields.

use std::fs;
use std::io::ErrorKind;
use std::path::PathBuf;

use consensus::pki::identity::write_private;
use hostd_api::SecretText;
use hostd_api::site::JoinRequest;
use hostd_node::config::Config;
use serde::{Deserialize, Serialize};
use statemachine::decide::FEATURE_LEVEL;
use statemachine::{HostId, SiteId};

use crate::args::Format;
use crate::commands::host::args::HostSettingsArgs;
use crate::commands::host::setup::{self, HostSettings};
use crate::exit::Failure;
use crate::output;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StepRequest {
    /// Changes nothing, and returns an [`Inspection`].
    Inspect { requested: HostSettingsArgs, site_addresses: Vec<String> },
    /// Returns the descriptions of the changes.
    Configure(HostSettings),
    /// Returns the host's ID. Without a token, it resumes an interrupted join.
    Join { token: Option<SecretText> },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Inspection {
    pub version: String,
    pub feature_level: u32,
    pub settings: HostSettings,
    pub membership: Option<(SiteId, HostId)>,
    pub has_interrupted_join: bool,
}

pub(crate) async fn run() -> Result<(), Failure> {
    // The error of serde could quote the token.
    let request: StepRequest = serde_json::from_reader(std::io::stdin())
        .map_err(|_| Failure::Usage("the request is invalid; use `quorate host add` of this release".to_owned()))?;
    let config = setup::load_config().map_err(Failure::Local)?;
    let membership = setup::membership(&config).map_err(Failure::Local)?;
    match request {
        StepRequest::Inspect { requested, site_addresses } => {
            let settings = match membership {
                Some(_) => HostSettings::from_config(&config),
                None => setup::inspect(&config, &requested, &site_addresses).await.map_err(Failure::Local)?,
            };
            respond(&Inspection {
                version: env!("CARGO_PKG_VERSION").to_owned(),
                feature_level: FEATURE_LEVEL,
                settings,
                membership,
                has_interrupted_join: token_path(&config).exists(),
            })
        }
        StepRequest::Configure(settings) => {
            if membership.is_some() {
                remove_token(&config).map_err(Failure::Local)?;
            }
            respond(&setup::apply(&settings).await.map_err(Failure::Local)?)
        }
        StepRequest::Join { token } => respond(&join(&config, token).await.map_err(Failure::Local)?),
    }
}

fn respond(response: &impl Serialize) -> Result<(), Failure> {
    output::print(&output::serialize(Format::Json, response)?)
}

/// If the site has admitted the host but its response is lost, only the same token can complete the join.
fn token_path(config: &Config) -> PathBuf {
    config.data_dir.join("join-token")
}

async fn join(config: &Config, token: Option<SecretText>) -> Result<HostId, String> {
    let path = token_path(config);
    if let Some(token) = token {
        write_private(&path, token.expose().as_bytes()).map_err(|error| error.to_string())?;
    }
    let token = textfile::read_text_file(&path, hostd_api::MAX_BODY_BYTES)
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let request = JoinRequest { token: SecretText::new(token) };
    let joined = setup::client(config)?.join(&request).await;
    // With a stored certificate there is nothing to resume, even if the host has not received the log.
    if joined.is_ok() || matches!(setup::membership(config), Ok(Some(_))) {
        remove_token(config)?;
    }
    joined.map(|membership| membership.host).map_err(|error| error.to_string())
}

fn remove_token(config: &Config) -> Result<(), String> {
    let path = token_path(config);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(format!("cannot remove {}: {error}", path.display())),
        _ => Ok(()),
    }
}
