//! Prepares this machine for a site: its name and address, its firewall and the hostd service. `init`, `join` and the
//! remote side of `host add` share it (ADR 76).
//!
//! [`inspect`] only reads. [`apply`] changes only what differs, so it can be repeated after an interruption.

mod config_file;
mod firewall;
mod network;
mod program;
mod settings;
pub(crate) mod ufw;

use std::path::Path;

use consensus::pki::Identity;
use consensus::pki::identity::CERTIFICATE_FILE;
use hostd_api::DEFAULT_SOCKET;
use hostd_api::routes;
use hostd_client::client::{Client, Options};
use hostd_node::config::{Config, DEFAULT_PATH};
use statemachine::{HostId, SiteId};

use self::settings::MachineFacts;
use super::args::HostSettingsArgs;
use crate::commands::Context;
use crate::exit::Failure;
use crate::output;

pub(crate) use config_file::load as load_config;
pub(crate) use settings::HostSettings;

const HOSTD_UNIT: &str = "hostd.service";

/// Runs before `init` and `join`. `site_addresses` is empty for a new site.
pub(crate) async fn prepare(
    context: &Context,
    requested: &HostSettingsArgs,
    site_addresses: &[String],
) -> Result<(), Failure> {
    let skip = |cause: &str| match requested.is_empty() {
        true => Ok(()),
        false => Err(Failure::Local(format!(
            "cannot apply --host-name and --address, because {cause}; set `name` and `address` in hostd.toml instead"
        ))),
    };
    if !context.is_local || !rustix::process::geteuid().is_root() {
        return skip("this command does not run as root on the host");
    }
    let is_running = !context.client.call(routes::status()).await.is_err_and(|error| error.is_unreachable());
    // A hostd with another configuration is a trial or a test, which must not change this machine.
    let config = match load_config() {
        Ok(config) if config.socket_path() == context.socket => config,
        Err(error) if !is_running && context.socket == Path::new(DEFAULT_SOCKET) => return Err(Failure::Local(error)),
        _ => return skip(&format!("this hostd does not use {DEFAULT_PATH}")),
    };
    if has_identity(&config) {
        // The request that follows is rejected with the name of the site.
        return Ok(());
    }
    // systemctl also works on unit files in a chroot or a container, where it cannot start hostd.
    if !Path::new("/run/systemd/system").exists() {
        return skip("systemd is not running");
    }
    if program::run_checked("systemctl", &["cat", HOSTD_UNIT]).await.is_err() {
        return skip(&format!("systemd has no {HOSTD_UNIT}"));
    }
    if is_running && requested.is_empty() {
        // The administrator has set up this host, and may have opened the ports only for some sources.
        let address = config.address;
        // `host check` reports a probe that fails.
        if let Ok(Ok(Some(problems))) = tokio::task::spawn_blocking(move || overlay::firewalld::problems(address)).await
        {
            for problem in problems {
                output::warn(&problem);
            }
        }
        for rule in ufw::missing_rules(address).await.ok().flatten().unwrap_or_default() {
            output::warn(&format!("ufw does not allow all traffic of Quorate; run `ufw {rule}`"));
        }
        return Ok(());
    }
    let settings = inspect(&config, requested, site_addresses).await.map_err(Failure::Local)?;
    for change in apply(&settings).await.map_err(Failure::Local)? {
        output::advise(context.format, &change);
    }
    Ok(())
}

fn has_identity(config: &Config) -> bool {
    config.identity_dir().join(CERTIFICATE_FILE).exists()
}

/// Read from the certificate, because hostd may be stopped or uninstalled.
pub(crate) fn membership(config: &Config) -> Result<Option<(SiteId, HostId)>, String> {
    if !has_identity(config) {
        return Ok(None);
    }
    let identity = Identity::load(&config.identity_dir()).map_err(|error| error.to_string())?;
    Ok(Some((identity.site(), identity.host())))
}

/// Selects the settings of a machine that belongs to no site, and verifies that hostd can start and join with them.
pub(crate) async fn inspect(
    config: &Config,
    requested: &HostSettingsArgs,
    site_addresses: &[String],
) -> Result<HostSettings, String> {
    let machine = MachineFacts {
        hostname: rustix::system::uname().nodename().to_string_lossy().into_owned(),
        addresses: network::addresses()?,
        site_facing_ip: network::site_facing_ip(site_addresses, None).await?,
    };
    let settings = settings::select(requested, config, &machine)?;
    config_file::updated_text(&settings)?;
    network::check_bind(config.listen.unwrap_or(settings.address))?;
    // With `listen`, the address may be that of a NAT gateway.
    let ip = settings.address.ip();
    if config.listen.is_none() && machine.site_facing_ip.is_some_and(|source| source != ip) {
        network::site_facing_ip(site_addresses, Some(ip)).await?;
    }
    Ok(settings)
}

/// Returns a description of each change.
pub(crate) async fn apply(settings: &HostSettings) -> Result<Vec<String>, String> {
    let mut changes = Vec::new();
    let updated_text = config_file::updated_text(settings)?;
    if let Some(text) = &updated_text {
        config_file::write(text)?;
        changes.push(format!("set name {} and address {} in {DEFAULT_PATH}", settings.name, settings.address));
    }
    let config = load_config()?;
    changes.extend(firewall::open_ports(&config).await?);
    if program::run_checked("systemctl", &["is-enabled", HOSTD_UNIT]).await.is_err() {
        program::run_checked("systemctl", &["enable", HOSTD_UNIT]).await?;
        changes.push("enabled hostd".to_owned());
    }
    let is_current = client(&config)?.call(routes::status()).await.is_ok_and(|status| match has_identity(&config) {
        true => status.member.is_some() && updated_text.is_none(),
        false => status.host_name == settings.name && status.address == settings.address.to_string(),
    });
    if !is_current {
        // The unit has Type=notify, so this returns when the socket is served.
        program::run_checked("systemctl", &["restart", HOSTD_UNIT]).await?;
        changes.push("started hostd".to_owned());
    }
    Ok(changes)
}

pub(crate) fn client(config: &Config) -> Result<Client, String> {
    Client::new(&Options::Socket(config.socket_path())).map_err(|error| error.to_string())
}
