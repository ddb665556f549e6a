//! `quorate site restore`: makes this machine the first host of a site from a repository (ADR 49). It runs without hostd.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use backup_protocol::{Access, Operation, Request, Response, Secret};
use consensus::causes::in_full;
use consensus::recover::IDENTITY_NEXT;
use consensus::site_backup::{Catalog, NewSite, Replay, RestorePoint};
use hostd_api::backup::RepositoryAdd;
use hostd_api::read::At;
use hostd_api::words::moment;
use hostd_api::{Problem, time};
use hostd_node::config::Config;
use hostd_node::power::secrets::{REPOSITORY_CREDENTIALS, REPOSITORY_KEY, Seal};
use hostd_node::{facts, repository_input};
use rustix::fs::Mode;
use statemachine::SiteId;
use statemachine::backup::Repository;
use statemachine::command::HostCandidate;
use statemachine::decide::SiteRestore;
use storage::backup_worker::{self, Supervisor};

use super::repository;
use crate::args::{Format, SiteRestoreArgs};
use crate::exit::Failure;
use crate::output::{self, RestoredSite};

const WORKER_IDLE_TIMEOUT: Duration = Duration::from_secs(900);

fn failed(why: impl std::fmt::Display) -> Failure {
    Failure::Local(format!("cannot restore the site: {why}"))
}

fn caused_by(error: impl std::error::Error + 'static) -> Failure {
    failed(in_full(&error))
}

pub async fn run(format: Format, args: SiteRestoreArgs, at: Option<At>) -> Result<(), Failure> {
    // The files in the staging directory are not encrypted.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let target = args.all_other_hosts_are_off.then(|| lock_empty_host(&args.config)).transpose()?;
    let invalid = |problem: Problem| failed(problem.sentence());
    let RepositoryAdd { directory, nfs, s3, .. } = repository::read_location(args.location)?;
    let credentials =
        s3.as_ref().map(|s3| repository_input::secret_text(&s3.credentials.secret_access_key).map_err(invalid));
    let credentials = credentials.transpose()?;
    let directory = directory.map(std::path::absolute).transpose().map_err(caused_by)?;
    let location =
        repository_input::location(directory.map(|it| it.display().to_string()), nfs, s3).map_err(invalid)?;
    let key =
        repository_input::recovery_key(&repository::read_or_prompt_key(args.key_file.as_deref())?).map_err(invalid)?;
    let access = Access {
        location: storage::repository_location(&location, credentials.clone()),
        key: Secret(key.clone()),
        cache: None,
    };
    let parent = target.as_ref().map_or_else(std::env::temp_dir, |(config, _)| config.data_dir.clone());
    let staging = tempfile::TempDir::with_prefix_in("site-restore-", parent).map_err(caused_by)?;

    output::advise(format, &format!("reading the log from {location}"));
    let (mut replay, later, oldest_ms) = read(&access, args.site.as_deref(), at, staging.path())?;
    let newest = later.as_ref().unwrap_or(&replay);
    let summary = RestoredSite::of(&replay.fold, oldest_ms, newest.fold.stamp.at_ms);
    if later.is_some() {
        output::advise(format, "users, roles and tokens that were removed after the restore point stay removed");
    }
    let former = newest.fold.state.repositories.get(&replay.repository).map(|it| it.location.to_string());
    let has_replicas = newest.fold.state.replicas_in(&replay.repository).next().is_some();
    if let Some(former) = former.filter(|former| has_replicas && *former != location.to_string()) {
        output::warn(&format!(
            "warning: the site shares {former} with a second site. If this location is only a copy of that, the restored \
             site notices no failover, and can start VMs that run there"
        ));
    }
    let Some((config, _lock)) = target else {
        output::show(format, &summary)?;
        return Err(Failure::Local(
            "nothing was changed. If a host of this site still runs, its guests could run twice; power off or wipe all \
             of them, then confirm with --all-other-hosts-are-off"
                .to_owned(),
        ));
    };

    let now_ms = jiff::Timestamp::now().as_millisecond().max(0) as u64;
    let (site, newest) = (NewSite::new([&replay, newest], now_ms).map_err(caused_by)?, newest.fold.state.clone());
    let (seal, name) = (Seal::of_authority(&site.ca_key_file), replay.repository.clone());
    let definition = Repository {
        location,
        key: seal.named(REPOSITORY_KEY, &name, &key),
        secret_access_key: credentials.map(|secret| seal.named(REPOSITORY_CREDENTIALS, &name, &secret)),
        key_confirmed: true,
        site_backup: true,
        maintenance: newest.repositories.get(&name).is_some_and(|it| it.maintenance),
    };
    let host = HostCandidate {
        name: config.name.clone(),
        address: config.address.to_string(),
        public_key: site.host_key(),
        facts: facts::collect(&config, None).map_err(caused_by)?,
    };
    let restore = SiteRestore { newest: &newest, host, ca: site.ca(), repository: (name, definition), now_ms };
    let (host, added) = restore.apply(&mut replay.fold).map_err(failed)?;
    site.install((replay, added), (host, config.address), staging.path(), &config.data_dir).await.map_err(caused_by)?;
    output::show(format, &summary)?;
    output::advise(
        format,
        "the site is restored, with this host and without storage. Next:
  1. systemctl start hostd, and join the other hosts
  2. quorate storage import for each surviving domain, and quorate storage create for the others
  3. quorate backup restore-lost --all, with --before if the disks should be older too
  4. quorate site resume",
    );
    Ok(())
}

/// Holds hostd's lock, so that it cannot start meanwhile.
fn lock_empty_host(path: &Path) -> Result<(Config, File), Failure> {
    let config = Config::load(path).map_err(caused_by)?;
    config.check_for_site(path).map_err(caused_by)?;
    let data_dir = config.data_dir.display();
    let lock =
        std::fs::create_dir_all(&config.data_dir).and_then(|()| File::create(config.data_dir.join("hostd.lock")));
    let lock = lock.map_err(|error| failed(format!("cannot write to {data_dir}: {error}; run the command as root")))?;
    if consensus::recover::begun(&config.identity_dir()).is_ok_and(|begun| begun.is_some()) {
        return Err(failed("this host has the state of a site that is already restored; run `systemctl start hostd`"));
    }
    if [config.identity_dir(), config.raft_dir(), config.data_dir.join(IDENTITY_NEXT)].iter().any(|it| it.exists()) {
        return Err(failed(format!(
            "this host has the state of a site, which may be newer than the backup; use `quorate recover`, or stop its \
             guests and hostd, and move `identity`, `{IDENTITY_NEXT}`, `raft` and `marks` out of {data_dir}"
        )));
    }
    lock.try_lock().map_err(|_| failed("hostd is running; stop it with `systemctl stop hostd`"))?;
    Ok((config, lock))
}

fn site_files(access: &Access, operation: Operation) -> Result<Vec<String>, String> {
    let supervisor =
        Supervisor { idle_timeout: WORKER_IDLE_TIMEOUT, on_progress: &|_| Ok(()), on_read_complete: &|| Ok(()) };
    match backup_worker::run(&Request { access: access.clone(), operation }, &supervisor) {
        Ok(Response::SiteFiles(names)) => Ok(names),
        Ok(_) => Err("the backup worker is of another release; reinstall the package".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// Returns the site at `at`, its newest state unless that is the same, and the time of its oldest one.
fn read(
    access: &Access,
    site: Option<&str>,
    at: Option<At>,
    staging: &Path,
) -> Result<(Replay, Option<Replay>, u64), Failure> {
    let list = || site_files(access, Operation::SiteList).map(|names| Catalog::of(&names)).map_err(failed);
    let fetch =
        |directory: &Path, names| site_files(access, Operation::SiteRead { directory: directory.into(), names });
    let point = match at {
        None => RestorePoint::Newest,
        Some(At::Seq(seq)) => RestorePoint::Seq(seq),
        Some(At::Time(time)) => RestorePoint::Time(time.as_millisecond().max(0) as u64),
    };
    let (mut catalog, mut retries) = (list()?, 0..3);
    let (site, oldest_ms) = choose_site(&catalog, site)?;
    let replay_to = |catalog: &Catalog, point| {
        Replay::of(catalog, site, point, staging, &fetch).map_err(|error| {
            failed(format!("{}; its files begin at {}", in_full(&error), moment(time::of_ms(oldest_ms))))
        })
    };
    let replay = loop {
        let replay = replay_to(&catalog, point)?;
        let Err(error) = replay.check_complete(point) else { break replay };
        // A site that is still running replaces its newest file.
        if std::mem::replace(&mut catalog, list()?) == catalog || retries.next().is_none() {
            return Err(caused_by(error));
        }
    };
    let later = at.map(|_| replay_to(&catalog, RestorePoint::Newest)).transpose()?;
    if let Some(later) = later.as_ref().filter(|it| it.check_complete(RestorePoint::Newest).is_err()) {
        let end = moment(time::of_ms(later.fold.stamp.at_ms));
        output::warn(&format!("warning: the log after {end} cannot be read; revoke again what was revoked since then"));
    }
    Ok((replay, later, oldest_ms))
}

fn choose_site(catalog: &Catalog, prefix: Option<&str>) -> Result<(SiteId, u64), Failure> {
    let (sites, prefix) = (catalog.sites(), prefix.unwrap_or_default().trim().to_lowercase());
    match sites.iter().filter(|(id, _)| id.to_string().starts_with(&prefix)).collect::<Vec<_>>()[..] {
        [(id, (oldest_ms, _))] => Ok((*id, *oldest_ms)),
        _ if sites.is_empty() => Err(failed(
            "the repository has no backup of a site; create a new site, and restore its VMs after `quorate repository import`",
        )),
        _ => {
            let all = sites.iter().map(|(id, (_, last_ms))| format!("{id} (until {})", moment(time::of_ms(*last_ms))));
            Err(failed(format!("choose one with --site; the repository has {}", all.collect::<Vec<_>>().join(", "))))
        }
    }
}
