//! `quorate storage ...`.

pub(crate) mod args;
mod tables;

use std::time::Duration;

use hostd_api::read::Item;
use hostd_api::routes;
use hostd_api::storage::{
    DomainAdd, DomainEncryption, DomainEncryptionSet, DomainExtend, DomainGrow, DomainImport, DomainPassphrase,
    DomainPatch, DomainPortals, DomainRemove, DomainReservations, DomainReservationsSet, DomainView, IscsiDiscovery,
};
use hostd_api::write::WriteResponse;
use hostd_client::client::ClientError;
use statemachine::storage::{CephAccess, DomainPhase, DomainPlace, DomainStatus, Iscsi};

use self::args::{DomainArgs, StorageCommand};
use super::Context;
use crate::commands::job::print_success;
use crate::exit::Failure;
use crate::wait::{self, PollResult};
use crate::{output, password};

const SPINNER_TICK_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) async fn run(context: &Context, command: StorageCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        StorageCommand::List => {
            let domains = client.call(routes::storage_list()).await?;
            if domains.items.is_empty() {
                output::advise(
                    context.format,
                    "a host creates its local storage domain with its first disk; create a shared one with `quorate \
                     storage create`",
                );
            }
            output::show(context.format, &domains)
        }
        StorageCommand::Spm => output::show(context.format, &client.call(routes::spm()).await?),
        StorageCommand::Show { domain } => output::show(context.format, &fetch_domain(context, &domain).await?),
        StorageCommand::Create(args) => {
            let body = build_add_request(context, *args).await?;
            print_success(
                context,
                &client.call_once(routes::storage_add(&body)).await?,
                &format!("storage domain {} is active", body.name),
            )
        }
        StorageCommand::Import { domain, force } => {
            import(context, DomainImport { domain: build_add_request(context, *domain).await?, force }).await
        }
        StorageCommand::Discover { portal } => {
            let result = client.call_read_only(routes::iscsi_discoveries_discover(&IscsiDiscovery { portal })).await?;
            let lines: Vec<_> = result.targets.iter().map(|target| target.escape_debug().to_string()).collect();
            output::print_result(context.format, &result, &lines.join("\n"))
        }
        StorageCommand::Extend { domain, lun } => {
            let response = client.call_once(routes::storage_luns_extend(&domain, &DomainExtend { luns: lun })).await?;
            print_success(context, &response, &format!("storage domain {domain} extended"))
        }
        StorageCommand::Grow { domain } => {
            let response = client.call_once(routes::storage_grow(&domain, &DomainGrow {})).await?;
            print_success(context, &response, &format!("storage domain {domain} has grown"))
        }
        StorageCommand::SetPortals { domain, portals } => {
            let body = DomainPortals { portals: portals.iter().map(ToString::to_string).collect() };
            let response = client.call(routes::storage_portals_set_portals(&domain, &body)).await?;
            print_success(
                context,
                &response,
                &format!("storage domain {domain} has the portals {}", body.portals.join(", ")),
            )
        }
        StorageCommand::Reservations { domain } => {
            output::show(context.format, &fetch_reservations(context, &domain).await?)
        }
        StorageCommand::Encryption { domain } => {
            output::show(context.format, &fetch_encryption(context, &domain).await?)
        }
        StorageCommand::ExportKey { domain } => {
            let result = client.call_once(routes::storage_export_key(&domain)).await?;
            output::print_result(context.format, &result, result.key.expose())
        }
        StorageCommand::ImportKey { domain, key_file } => {
            let body = DomainPassphrase { key: password::read_trimmed(&key_file)? };
            let response = client.call(routes::storage_key_import_key(&domain, &body)).await?;
            print_success(context, &response, &format!("storage domain {domain} has its key, and your copy is valid"))
        }
        StorageCommand::Set { domain, encrypt: Some(by_default), .. } => {
            set_encryption(context, &domain, by_default).await
        }
        StorageCommand::Set { domain, rename, required, warning, critical, reservations, password_file, .. } => {
            let password = password_file.as_deref().map(password::read).transpose()?;
            let patch = DomainPatch {
                name: rename,
                phase: None,
                required,
                warning_percent: warning,
                critical_bytes: critical,
                password,
            };
            let response = match reservations {
                None if patch == DomainPatch::default() => {
                    return Err(Failure::Usage("no change specified; see `quorate storage set --help`".to_owned()));
                }
                Some(enabled) => set_reservations(context, &domain, enabled).await?,
                None => client.call(routes::storage_change(&domain, &patch)).await?,
            };
            print_success(context, &response, &format!("storage domain {domain} updated"))
        }
        StorageCommand::Maintenance { domain } => {
            enter_phase(context, &domain, DomainPhase::Maintenance, "in maintenance").await
        }
        StorageCommand::Activate { domain } => enter_phase(context, &domain, DomainPhase::Active, "active").await,
        StorageCommand::Detach { domain } => enter_phase(context, &domain, DomainPhase::Detached, "detached").await,
        StorageCommand::Delete { domain, force } => print_success(
            context,
            &client.call(routes::storage_remove(&domain, &DomainRemove { force })).await?,
            &format!("storage domain {domain} removed from the site; its data is untouched"),
        ),
    }
}

async fn fetch_domain(context: &Context, domain: &str) -> Result<Item<DomainView>, ClientError> {
    context.client.call(routes::storage_show(domain)).await
}

pub(crate) async fn fetch_encryption(context: &Context, domain: &str) -> Result<Item<DomainEncryption>, ClientError> {
    context.client.call(routes::storage_encryption(domain)).await
}

async fn set_encryption(context: &Context, domain: &str, by_default: bool) -> Result<(), Failure> {
    let body = DomainEncryptionSet { by_default };
    let response = context.client.call(routes::storage_encryption_set_encryption(domain, &body)).await?;
    print_success(context, &response, &format!("storage domain {domain} updated"))?;
    if by_default {
        let advice = format!(
            "the disks that it has now are unchanged; keep the output of `quorate storage export-key {domain}` outside the \
             site, and confirm it with `quorate storage import-key {domain} --key-file FILE`"
        );
        output::advise(context.format, &advice);
    }
    Ok(())
}

async fn fetch_reservations(context: &Context, domain: &str) -> Result<Item<DomainReservations>, ClientError> {
    context.client.call(routes::storage_reservations(domain)).await
}

/// Waits for the reservation, because only the hosts can find out whether the array supports it.
async fn set_reservations(context: &Context, domain: &str, enabled: bool) -> Result<WriteResponse, Failure> {
    let body = DomainReservationsSet { enabled };
    let response = context.client.call(routes::storage_reservations_set_reservations(domain, &body)).await?;
    if !enabled || context.wait_options.no_wait || context.client.is_dry_run() {
        return Ok(response);
    }
    let poll = || async {
        let status = fetch_reservations(context, domain).await?;
        let host_error = status.item.hosts.iter().find_map(|it| Some((&it.host, it.error.as_ref()?)));
        Ok(match host_error {
            _ if status.applied_seq < response.seq => PollResult::Pending("the setting is not applied yet".to_owned()),
            Some((host, why)) => PollResult::Done(Some(format!(
                "host {host} cannot register on storage domain {domain}: {why}; correct that, or run `quorate storage \
                 set {domain} --reservations false`"
            ))),
            None if status.item.reserved => PollResult::Done(None),
            None => PollResult::Pending("the hosts are registering".to_owned()),
        })
    };
    match wait::until(context.format, context.wait_options.timeout, &format!("storage domain {domain}"), poll).await? {
        Some(why) => Err(Failure::OperationFailed(why)),
        None => Ok(response),
    }
}

async fn build_add_request(context: &Context, args: DomainArgs) -> Result<DomainAdd, Failure> {
    // Shell completion appends a slash.
    let trim_trailing_slash =
        |path: String| if path.ends_with(":/") { path } else { path.trim_end_matches('/').to_owned() };
    // clap drops a requirement that conflicts with another option.
    let has_ceph_option = !args.monitor.is_empty() || args.client.is_some() || args.key_file.is_some();
    if has_ceph_option && args.cephfs.is_none() && args.rbd.is_none() {
        return Err(Failure::Usage("--monitor, --client and --key-file need --cephfs or --rbd".to_owned()));
    }
    let place = match (
        args.path.map(trim_trailing_slash),
        args.shared.map(trim_trailing_slash),
        args.nfs.map(trim_trailing_slash),
    ) {
        (Some(path), ..) => DomainPlace::Local {
            host: context.client.call(routes::status()).await?.member.map(|it| it.host).unwrap_or_default(),
            path,
        },
        (_, Some(path), _) => DomainPlace::Shared { path },
        (.., Some(export)) => DomainPlace::Nfs { export, version: args.nfs_version },
        (None, None, None) if args.client.is_some() => {
            let client = args.client.as_deref().unwrap_or_default();
            let ceph = CephAccess {
                monitors: args.monitor.iter().map(ToString::to_string).collect(),
                client: client.strip_prefix("client.").unwrap_or(client).to_owned(),
            };
            match args.rbd {
                Some((pool, image)) => DomainPlace::Rbd { ceph, pool, image },
                None => {
                    let location = trim_trailing_slash(args.cephfs.unwrap_or_default());
                    let (file_system, path) = location.split_once(':').unwrap_or((location.as_str(), "/"));
                    DomainPlace::Cephfs { ceph, file_system: file_system.to_owned(), path: path.to_owned() }
                }
            }
        }
        (None, None, None) => {
            let iscsi = args.target.map(|target| Iscsi {
                portal: args.iscsi.iter().map(ToString::to_string).collect::<Vec<_>>().join(","),
                target,
                user: args.user,
            });
            DomainPlace::Block { luns: args.lun, iscsi }
        }
    };
    Ok(DomainAdd {
        name: args.name,
        place,
        password: match args.key_file {
            Some(path) => Some(password::read_trimmed(&path)?),
            None => args.password_file.as_deref().map(password::read).transpose()?,
        },
    })
}

async fn import(context: &Context, import: DomainImport) -> Result<(), Failure> {
    let spinner = indicatif::ProgressBar::new_spinner()
        .with_message("reading the storage domain; oVirt host leases are monitored for one minute");
    let spinner = output::progress(context.format, spinner);
    spinner.enable_steady_tick(SPINNER_TICK_INTERVAL);
    let imported = context.client.domain_import(&import).await;
    spinner.finish_and_clear();
    let imported = imported?;
    output::show(context.format, &imported)?;
    let advice = match (context.client.is_dry_run(), imported.of_ovirt && !import.domain.place.is_block()) {
        (true, _) => "dry run: nothing was changed".to_owned(),
        (false, false) => "storage domain imported; its VMs are stopped".to_owned(),
        (false, true) => format!(
            "storage domain imported; its VMs are stopped. Each image is still linked under its old name, which \
             keeps its space allocated: delete {}/images on the domain after you have verified the import",
            imported.id
        ),
    };
    output::advise(context.format, &advice);
    Ok(())
}

async fn enter_phase(context: &Context, domain: &str, phase: DomainPhase, label: &str) -> Result<(), Failure> {
    let is_detaching = matches!(phase, DomainPhase::Detached);
    let patch = DomainPatch { phase: Some(phase), ..DomainPatch::default() };
    let response = context.client.call(routes::storage_change(domain, &patch)).await?;
    if !is_detaching {
        return print_success(context, &response, &format!("storage domain {domain} is {label}"));
    }
    if context.wait_options.no_wait {
        return print_success(context, &response, &format!("storage domain {domain} is being {label}"));
    }
    let poll = || async {
        Ok(match fetch_domain(context, domain).await?.item.status {
            DomainStatus::Detaching => PollResult::Pending("its final metadata is not written yet".to_owned()),
            _ => PollResult::Done(()),
        })
    };
    wait::until(context.format, context.wait_options.timeout, &format!("storage domain {domain}"), poll).await?;
    print_success(context, &response, &format!("storage domain {domain} is {label}"))
}
