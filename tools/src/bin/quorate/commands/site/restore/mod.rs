//! `quorate site restore`: makes this machine the first host of a site from a repository (ADR 49). It runs without hostd.

pub(crate) mod args;
mod tables;

use std::fs::File;
use std::path::Path;

use backup_protocol::{Access, Operation, Response};
use common::causes::error_chain;
use consensus::backup::{Catalog, NewSite, Replay, RestorePoint, Timeline};
use consensus::recover::IDENTITY_NEXT;
use hostd_api::display::format_local_time;
use hostd_api::read::At;
use hostd_api::time;
use hostd_node::config::Config;
use hostd_node::facts;
use hostd_node::power::secrets::{REPOSITORY_CREDENTIALS, REPOSITORY_KEY, SecretKeys};
use rustix::fs::Mode;
use statemachine::backup::{Repository, RepositorySettings};
use statemachine::command::HostCandidate;
use statemachine::decide::SiteRestore;
use statemachine::{Fold, SiteId, State};

use self::args::SiteRestoreArgs;
use self::tables::RestoredSite;
use crate::args::Format;
use crate::commands::backup::repository::direct::{self, DirectLocation};
use crate::exit::Failure;
use crate::output;

const MAX_REPLAY_RETRIES: u32 = 3;

/// A retention count that no VM reaches.
const KEEP_ALL_COUNT: u32 = 1_000_000;

/// What a repository has of the site.
struct StoredLog {
    /// The site at the restore point.
    replay: Replay,
    /// Its newest state, unless that is the same.
    newest_replay: Option<Replay>,
    oldest_ms: u64,
    /// The highest of all histories, which the restored site must exceed to supersede them.
    generation: u32,
    /// The latest time in any history. A restored history that began earlier would conflict with that one.
    end_ms: u64,
    /// The newest state lacks changes that are in damaged files or in another history.
    is_partial: bool,
}

fn restore_failure(why: impl std::fmt::Display) -> Failure {
    Failure::Local(format!("cannot restore the site: {why}"))
}

fn restore_failure_from(error: impl std::error::Error + 'static) -> Failure {
    restore_failure(error_chain(&error))
}

pub(crate) async fn run(format: Format, args: SiteRestoreArgs, at: Option<At>) -> Result<(), Failure> {
    // The files in the staging directory are not encrypted.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let target = args.all_other_hosts_are_off.then(|| lock_empty_host(&args.config)).transpose()?;
    let direct = DirectLocation::read(args.location)?;
    let key = direct::read_key(args.key_file.as_deref())?;
    let (access, DirectLocation { location, secret_access_key: credentials, proxy }) = (direct.access(&key), direct);
    let staging_parent = target.as_ref().map_or_else(std::env::temp_dir, |(config, _)| config.data_dir.clone());
    let staging = tempfile::TempDir::with_prefix_in("site-restore-", staging_parent).map_err(restore_failure_from)?;

    output::advise(format, &format!("reading the log from {location}"));
    let StoredLog { mut replay, newest_replay, oldest_ms, generation, end_ms, is_partial } =
        read_stored_log(&access, args.site.as_deref(), args.history.as_deref(), at, staging.path())?;
    let newest = newest_replay.as_ref().unwrap_or(&replay);
    let summary = RestoredSite::from_fold(&replay.fold, oldest_ms, newest.fold.stamp.at_ms);
    if newest_replay.is_some() {
        output::advise(format, "users, roles and tokens that were removed after the restore point stay removed");
    }
    let former_location = newest.fold.state.repositories.get(&replay.repository).map(|it| it.location.to_string());
    let has_replicas = newest.fold.state.replicas_in(&replay.repository).next().is_some();
    if let Some(former_location) =
        former_location.filter(|former_location| has_replicas && *former_location != location.to_string())
    {
        output::warn(&format!(
            "warning: the site shares {former_location} with a second site. If this location is only a copy of that, the restored \
             site notices no failover, and can start VMs that run there"
        ));
    }
    let Some((config, _lock)) = target else {
        output::show(format, &summary)?;
        return Err(Failure::Local(
            "nothing was changed. If a host of this site still runs, its guests could run twice; power off all \
             of them, then confirm with --all-other-hosts-are-off"
                .to_owned(),
        ));
    };

    let now_ms = jiff::Timestamp::now().as_millisecond().max(0) as u64;
    let restore_point_state = replay.fold.state.clone();
    let keeps_all_backups = !restore_point_state.backup_schedules.is_empty()
        && (is_partial || may_have_later_backups(&access, &newest.fold));
    let (site, mut newest) =
        (NewSite::new([&replay, newest], now_ms).map_err(restore_failure_from)?, newest.fold.state.clone());
    if let Some(site) = &mut newest.site {
        site.generation = site.generation.max(generation);
    }
    for (name, _) in restore_point_state.backup_schedules.iter().filter(|_| keeps_all_backups) {
        newest.backup_schedules.update(name, |schedule| schedule.keep.last = KEEP_ALL_COUNT);
    }
    let (secret_keys, name) = (SecretKeys::from_ca_key(&site.ca_key_file), replay.repository.clone());
    let definition = Repository {
        location,
        key: secret_keys.encrypt_named(REPOSITORY_KEY, &name, &key),
        secret_access_key: credentials.map(|secret| secret_keys.encrypt_named(REPOSITORY_CREDENTIALS, &name, &secret)),
        key_confirmed: true,
        stores_site_backup: true,
        runs_maintenance: newest.repositories.get(&name).is_some_and(|it| it.runs_maintenance),
    };
    // The location may differ from the former one, and so may the way to it.
    let stored_settings = newest.repository_settings.get(&name).cloned().unwrap_or_default();
    let append_only = match run_worker_operation(&access, Operation::ProbeDeletion).map_err(restore_failure)? {
        Response::Deletion { is_allowed } => !is_allowed,
        _ => stored_settings.append_only,
    };
    let definition = Repository { runs_maintenance: definition.runs_maintenance && !append_only, ..definition };
    let settings = RepositorySettings { proxy, append_only, ..stored_settings.clone() };
    if settings != stored_settings {
        newest.repository_settings.insert(name.clone(), settings);
    }
    let host = HostCandidate {
        name: config.name.clone(),
        address: config.address.to_string(),
        public_key: site.host_key_fingerprint(),
        facts: facts::collect(&config, None).map_err(restore_failure_from)?,
    };
    let now_ms = now_ms.max(end_ms);
    let restore =
        SiteRestore { newest_state: &newest, host, ca: site.ca_fingerprint(), repository: (name, definition), now_ms };
    let (host, added) = restore.apply(&mut replay.fold).map_err(restore_failure)?;
    warn_of_changed_schedules(&restore_point_state, &replay.fold.state, &newest, keeps_all_backups);
    warn_of_revoked_access(&restore_point_state, &replay.fold.state, &newest);
    site.install((replay, added), (host, config.address), staging.path(), &config.data_dir)
        .await
        .map_err(restore_failure_from)?;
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

/// A backup from after the end of the log may have been made under a longer retention than the log has.
fn may_have_later_backups(access: &Access, newest: &Fold) -> bool {
    let Ok(Response::Backups(backups)) = run_worker_operation(access, Operation::List) else { return true };
    let site = newest.state.site_id().to_string();
    backups.iter().any(|it| it.label.site == site && it.label.at_ms > newest.stamp.at_ms)
}

fn warn_of_changed_schedules(restore_point_state: &State, restored: &State, newest: &State, keeps_all_backups: bool) {
    for (name, _) in newest.backup_schedules.iter().filter(|(name, _)| !restored.backup_schedules.contains(*name)) {
        output::warn(&format!(
            "warning: backup schedule {name} is newer than the restore point; create it again to continue its backups"
        ));
    }
    for name in restore_point_state.backup_schedules.changed(&restored.backup_schedules) {
        let change = match restored.backup_schedules.contains(name) {
            false => "was deleted after the restore point, and stays deleted so that its backups are kept",
            true if keeps_all_backups => {
                "keeps all backups until you set --keep again, because the log may lack its latest retention"
            }
            true => "has its latest settings, so that its former retention removes no newer backup",
        };
        output::warn(&format!("warning: backup schedule {name} {change}; see `quorate backup schedule list`"));
    }
}

fn warn_of_revoked_access(restore_point_state: &State, restored: &State, newest: &State) {
    let warn = |object: String| {
        output::warn(&format!("warning: access that was removed after the restore point stays removed; check {object}"))
    };
    for (name, _) in
        restored.security_groups.iter().filter(|(it, _)| restore_point_state.rules_of(it) != restored.rules_of(it))
    {
        warn(format!("the rules of security group {name}"));
    }
    for name in restore_point_state.address_sets.changed(&restored.address_sets) {
        warn(format!("the entries of address set {name}"));
    }
    for (_, lun) in restore_point_state.luns.iter().filter(|(id, lun)| restored.luns.get(id) != Some(lun)) {
        warn(format!("the registration of LUN {}", lun.wwid));
    }
    for name in restore_point_state.networks.changed(&restored.networks) {
        warn(format!("the settings of network {name}"));
    }
    for (name, network) in restored.networks.iter() {
        if restore_point_state.overlay_options_of(network) != restored.overlay_options_of(network) {
            warn(format!("the router and the outbound settings of network {name}"));
        }
        let latest = newest.networks.get(name).filter(|latest| latest.vni == network.vni);
        if latest.is_some_and(|latest| newest.dhcp_options_of(latest) != restored.dhcp_options_of(network)) {
            output::warn(&format!(
                "warning: network {name} has its former DHCP options again; see `quorate network dhcp show {name}`"
            ));
        }
    }
    for (name, network) in restored.physical_networks.iter() {
        let Some(old) = restore_point_state.physical_networks.get(name) else { continue };
        if old.profiles != network.profiles
            || restore_point_state.profile_options.get(name) != restored.profile_options.get(name)
        {
            warn(format!("the NIC profiles of network {name}"));
        }
        if old.tunnel_encryption() != network.tunnel_encryption() {
            warn(format!("the encryption and the MTU of network {name}"));
        }
    }
    for (vm, nic) in restore_point_state.further_addresses.changed(&restored.further_addresses) {
        if let Some(vm) = restored.vms.get(vm) {
            warn(format!("the further addresses of NIC {nic} of VM {}", vm.name));
        }
    }
    for (_, port) in restore_point_state.port_forwards.changed(&restored.port_forwards) {
        warn(format!("the forward of port {}", port.port));
    }
    for (_, ip) in restore_point_state.floating_attachments.changed(&restored.floating_attachments) {
        warn(format!("the floating IP address {ip}"));
    }
    for (id, vm) in restored.vms.iter() {
        if restore_point_state
            .vms
            .get(id)
            .is_some_and(|old| old.spec.nics != vm.spec.nics || old.spec.first_boot != vm.spec.first_boot)
        {
            warn(format!("the NICs, links and SSH keys of VM {}", vm.name));
        }
        if newest.vms.get(id).is_some_and(|latest| latest.cluster != vm.cluster) {
            output::warn(&format!(
                "warning: VM {} is back in its former cluster, whose users regain access; move it with `quorate vm set \
                 --cluster` before you restore its disks",
                vm.name
            ));
        }
    }
}

/// Holds hostd's lock, so that it cannot start meanwhile.
fn lock_empty_host(path: &Path) -> Result<(Config, File), Failure> {
    let config = Config::load(path).map_err(restore_failure_from)?;
    config.check_for_site(path).map_err(restore_failure_from)?;
    let data_dir = config.data_dir.display();
    let lock =
        std::fs::create_dir_all(&config.data_dir).and_then(|()| File::create(config.data_dir.join("hostd.lock")));
    let lock =
        lock.map_err(|error| restore_failure(format!("cannot write to {data_dir}: {error}; run the command as root")))?;
    if consensus::recover::read_started_recovery(&config.identity_dir()).is_ok_and(|recovery| recovery.is_some()) {
        return Err(restore_failure(
            "this host has the state of a site that is already restored; run `systemctl start hostd`",
        ));
    }
    if [config.identity_dir(), config.raft_dir(), config.data_dir.join(IDENTITY_NEXT)].iter().any(|it| it.exists()) {
        return Err(restore_failure(format!(
            "this host has the state of a site, which may be newer than the backup; use `quorate site recover`, or \
             stop its guests and hostd, and move `identity`, `{IDENTITY_NEXT}`, `raft` and `marks` out of {data_dir}"
        )));
    }
    lock.try_lock().map_err(|_| restore_failure("hostd is running; stop it with `systemctl stop hostd`"))?;
    Ok((config, lock))
}

fn run_worker_operation(access: &Access, operation: Operation) -> Result<Response, String> {
    direct::call_worker(access, operation, &|_| {})
}

fn site_files(access: &Access, operation: Operation) -> Result<Vec<String>, String> {
    match run_worker_operation(access, operation)? {
        Response::SiteFiles(names) => Ok(names),
        _ => Err("the backup worker is of another release; reinstall the package".to_owned()),
    }
}

fn read_stored_log(
    access: &Access,
    site: Option<&str>,
    history: Option<&str>,
    at: Option<At>,
    staging: &Path,
) -> Result<StoredLog, Failure> {
    let list =
        || site_files(access, Operation::SiteList).map(|names| Catalog::from_names(&names)).map_err(restore_failure);
    let fetch =
        |directory: &Path, names| site_files(access, Operation::SiteRead { directory: directory.into(), names });
    let point = match at {
        None => RestorePoint::Newest,
        Some(At::Seq(seq)) => RestorePoint::Seq(seq),
        Some(At::Time(time)) => RestorePoint::Time(time.as_millisecond().max(0) as u64),
    };
    let (mut catalog, mut retries) = (list()?, 0..MAX_REPLAY_RETRIES);
    let (site, oldest_ms) = choose_site(&catalog, site)?;
    let (histories, open_histories) = (catalog.timelines(site), catalog.open_timelines(site));
    let chosen_history = choose_history(&histories, &open_histories, history)?;
    let replay_to = |catalog: &Catalog, point| {
        let catalog = chosen_history.map_or_else(|| catalog.clone(), |id| catalog.clone().retain_timeline(id));
        Replay::load(&catalog, site, point, staging, &fetch).map_err(|error| {
            restore_failure(format!(
                "{}; its files begin at {}",
                error_chain(&error),
                format_local_time(time::of_ms(oldest_ms))
            ))
        })
    };
    let replay = loop {
        let replay = replay_to(&catalog, point)?;
        let Err(error) = replay.check_complete(point) else { break replay };
        // A site that is still running replaces its newest file.
        if std::mem::replace(&mut catalog, list()?) == catalog || retries.next().is_none() {
            return Err(restore_failure_from(error));
        }
    };
    let newest_replay = at.map(|_| replay_to(&catalog, RestorePoint::Newest)).transpose()?;
    let (restored, newest) = (&replay.fold.state, &newest_replay.as_ref().unwrap_or(&replay).fold.state);
    if restored.timelines.iter().any(|(first, id)| newest.timelines.get(first) != Some(id)) {
        return Err(restore_failure(
            "the restore point is in a history that a later restore has abandoned; choose one with --history",
        ));
    }
    let mut is_partial = chosen_history.is_some_and(|id| open_histories.iter().any(|it| it.id != id));
    if is_partial {
        output::warn("warning: the other histories are ignored; revoke again what was revoked only there");
    }
    if let Some(newest_replay) = newest_replay.as_ref().filter(|it| it.check_complete(RestorePoint::Newest).is_err()) {
        is_partial = true;
        let end = format_local_time(time::of_ms(newest_replay.fold.stamp.at_ms));
        output::warn(&format!("warning: the log after {end} cannot be read; revoke again what was revoked since then"));
    }
    let generation = histories.last().map_or(0, |it| it.generation);
    let end_ms = histories.iter().map(|it| it.end_ms).max().unwrap_or(0);
    Ok(StoredLog { replay, newest_replay, oldest_ms, generation, end_ms, is_partial })
}

/// Returns `None` for the newest history with its predecessors.
fn choose_history(
    histories: &[Timeline],
    open_histories: &[Timeline],
    prefix: Option<&str>,
) -> Result<Option<SiteId>, Failure> {
    if histories.len() > 1 || prefix.is_some() {
        output::warn("the repository has these histories of the site, of which --history selects one:");
        for it in histories {
            let [start, end] = [it.start_ms, it.end_ms].map(|ms| format_local_time(time::of_ms(ms)));
            let note = if open_histories.contains(it) { "" } else { ", superseded" };
            output::warn(&format!(
                "  {}: generation {}, {start} to {end}, up to seq {}{note}",
                it.id, it.generation, it.last_seq
            ));
        }
    }
    let Some(prefix) = prefix.map(|it| it.trim().to_lowercase()) else {
        let why =
            "it kept running after a copy of it was restored, so their histories conflict; choose one with --history";
        return if open_histories.len() > 1 { Err(restore_failure(why)) } else { Ok(None) };
    };
    match histories.iter().filter(|it| it.id.to_string().starts_with(&prefix)).collect::<Vec<_>>()[..] {
        [only] => Ok(Some(only.id)),
        _ => Err(restore_failure("--history must match exactly one history; give one of the listed IDs")),
    }
}

fn choose_site(catalog: &Catalog, prefix: Option<&str>) -> Result<(SiteId, u64), Failure> {
    let (sites, prefix) = (catalog.site_time_ranges(), prefix.unwrap_or_default().trim().to_lowercase());
    match sites.iter().filter(|(id, _)| id.to_string().starts_with(&prefix)).collect::<Vec<_>>()[..] {
        [(id, (oldest_ms, _))] => Ok((*id, *oldest_ms)),
        _ if sites.is_empty() => Err(restore_failure(
            "the repository has no backup of a site; create a new site, and restore its VMs after \
             `quorate backup repository import`",
        )),
        _ => {
            let site_labels = sites
                .iter()
                .map(|(id, (_, last_ms))| format!("{id} (until {})", format_local_time(time::of_ms(*last_ms))));
            Err(restore_failure(format!(
                "choose one with --site; the repository has {}",
                site_labels.collect::<Vec<_>>().join(", ")
            )))
        }
    }
}
