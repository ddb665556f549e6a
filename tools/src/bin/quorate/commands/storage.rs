//! `quorate storage ...`.

use std::time::Duration;

use hostd_api::read::{Item, List};
use hostd_api::storage::{
    DomainAdd, DomainExtend, DomainGrow, DomainImport, DomainPatch, DomainPortals, DomainView, IscsiDiscovery,
    IscsiTargets,
};
use hostd_api::write::WriteAnswer;
use statemachine::storage::{DomainPhase, DomainPlace, DomainStatus, Iscsi};
use tools::client::ClientError;
use tools::client::storage::STORAGE_ANSWERS_WITHIN as WITHIN;

use super::Context;
use super::job::said;
use crate::args::{DomainArgs, StorageCommand, Wait};
use crate::exit::Failure;
use crate::wait::{self, Look};
use crate::{output, password};

pub async fn run(context: &Context, command: StorageCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        StorageCommand::List => {
            let domains: List<DomainView> = client.get(&["v1", "storage"], &()).await?;
            if domains.items.is_empty() {
                output::advise(
                    context.format,
                    "a host makes its local domain with its first disk; `quorate storage add` makes one for all hosts",
                );
            }
            output::show(context.format, &domains)
        }
        StorageCommand::Show { domain } => output::show(context.format, &show(context, &domain).await?),
        StorageCommand::Add(args) => {
            let body = definition(context, *args).await?;
            said(
                context,
                &client.post_once(&["v1", "storage"], &body, WITHIN).await?,
                &format!("storage domain {} is active", body.name),
            )
        }
        StorageCommand::Import { domain, force } => {
            import(context, DomainImport { domain: definition(context, *domain).await?, force }).await
        }
        StorageCommand::Discover { portal } => {
            let found: IscsiTargets =
                client.ask(&["v1", "iscsi-discoveries"], &IscsiDiscovery { portal }, WITHIN).await?;
            let lines: Vec<_> = found.targets.iter().map(|target| target.escape_debug().to_string()).collect();
            output::done(context.format, &found, &lines.join("\n"))
        }
        StorageCommand::Extend { domain, lun } => {
            let answer =
                client.post_once(&["v1", "storage", &domain, "luns"], &DomainExtend { luns: lun }, WITHIN).await?;
            said(context, &answer, &format!("storage domain {domain} is extended"))
        }
        StorageCommand::Grow { domain } => {
            let answer = client.post_once(&["v1", "storage", &domain, "grow"], &DomainGrow {}, WITHIN).await?;
            said(context, &answer, &format!("storage domain {domain} has grown"))
        }
        StorageCommand::SetPortals { domain, portals } => {
            let body = DomainPortals { portals: portals.iter().map(ToString::to_string).collect() };
            let answer = client.put(&["v1", "storage", &domain, "portals"], &body).await?;
            said(context, &answer, &format!("storage domain {domain} has the portals {}", body.portals.join(", ")))
        }
        StorageCommand::Change { domain, rename, required, warning, critical, password_file } => {
            let password = password_file.as_deref().map(password::read).transpose()?;
            let patch = DomainPatch {
                name: rename,
                phase: None,
                required,
                warning_percent: warning,
                critical_bytes: critical,
                password,
            };
            said(
                context,
                &client.patch(&["v1", "storage", &domain], &patch).await?,
                &format!("storage domain {domain} is changed"),
            )
        }
        StorageCommand::Maintenance { domain } => {
            enter(context, &domain, DomainPhase::Maintenance, "in maintenance").await
        }
        StorageCommand::Activate { domain } => enter(context, &domain, DomainPhase::Active, "active").await,
        StorageCommand::Detach { domain } => enter(context, &domain, DomainPhase::Detached, "detached").await,
        StorageCommand::Remove { domain, force } => said(
            context,
            &client.domain_remove(&domain, force).await?,
            &format!("storage domain {domain} is forgotten, and all on it stays"),
        ),
    }
}

async fn show(context: &Context, domain: &str) -> Result<Item<DomainView>, ClientError> {
    context.client.get(&["v1", "storage", domain], &()).await
}

async fn definition(context: &Context, args: DomainArgs) -> Result<DomainAdd, Failure> {
    // As a shell completes it.
    let bare = |path: String| if path.ends_with(":/") { path } else { path.trim_end_matches('/').to_owned() };
    let place = match (args.path.map(bare), args.shared.map(bare), args.nfs.map(bare)) {
        (Some(path), ..) => DomainPlace::Local {
            host: context.client.status().await?.member.map(|it| it.host).unwrap_or_default(),
            path,
        },
        (_, Some(path), _) => DomainPlace::Shared { path },
        (.., Some(export)) => DomainPlace::Nfs { export, version: args.nfs_version },
        (None, None, None) => {
            let iscsi = args.target.map(|target| Iscsi {
                portal: args.iscsi.iter().map(ToString::to_string).collect::<Vec<_>>().join(","),
                target,
                user: args.user,
            });
            DomainPlace::Block { luns: args.lun, iscsi }
        }
    };
    Ok(DomainAdd { name: args.name, place, password: args.password_file.as_deref().map(password::read).transpose()? })
}

async fn import(context: &Context, import: DomainImport) -> Result<(), Failure> {
    let spinner = indicatif::ProgressBar::new_spinner()
        .with_message("reading the domain; leases of oVirt's hosts are watched for a minute");
    let spinner = output::progress(context.format, spinner);
    spinner.enable_steady_tick(Duration::from_millis(200));
    let found = context.client.domain_import(&import).await;
    spinner.finish_and_clear();
    let found = found?;
    output::show(context.format, &found)?;
    let next = match (context.client.only_tries(), found.of_ovirt && !import.domain.place.is_block()) {
        (true, _) => "nothing was changed: this was a trial".to_owned(),
        (false, false) => "it is imported, and its VMs are down".to_owned(),
        (false, true) => format!(
            "it is imported, and its VMs are down. Each image has its old name too, and keeps its space for as long: delete {}/images there \
             when you miss nothing",
            found.id
        ),
    };
    output::advise(context.format, &next);
    Ok(())
}

async fn enter(context: &Context, domain: &str, phase: DomainPhase, words: &str) -> Result<(), Failure> {
    let patch = DomainPatch { phase: Some(phase), ..DomainPatch::default() };
    let answer: WriteAnswer = context.client.patch(&["v1", "storage", domain], &patch).await?;
    let look = || async {
        Ok(match show(context, domain).await?.item.status {
            DomainStatus::Detaching => Look::NotYet("its last record is not written".to_owned()),
            _ => Look::Done(()),
        })
    };
    wait::until(context.format, Wait::BRIEFLY, &format!("storage domain {domain}"), look).await?;
    said(context, &answer, &format!("storage domain {domain} is {words}"))
}
