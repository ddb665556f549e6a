//! The programs of the systemd units, which `hostd network` runs. They need neither `hostd.toml` nor the site.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::error::{Error, Result, format_list};
use crate::plan::{Backend, Generation};
use crate::store::{self, Fallback, ManagementAddress, NetworkRecord, RollbackJournal};
use crate::trial::{Request, Verdict};
use crate::{files, ping, program, switch};

/// Lets hostd's own timeout come first, whose verdict names the failed check.
const VERDICT_MARGIN: Duration = Duration::from_secs(15);
/// After a power failure, switches can take minutes longer than hosts.
const BOOT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PING_INTERVAL: Duration = Duration::from_secs(1);

/// Applies hostd's request, and commits it if hostd accepts it in time. In every other case, including a crash,
/// systemd runs [`roll_back`] next.
pub fn run_trial_unit() -> Result {
    let _lock = store::lock()?;
    let request = files::read_json::<Request>(Path::new(store::REQUEST_FILE))?;
    let request = request.ok_or_else(|| Error::Rejected("hostd has requested no network change".to_owned()))?;
    let mut record = roll_back_pending_trial(NetworkRecord::read()?)?;
    if record.last_trial_result.as_ref().is_some_and(|(id, _)| *id == request.id) {
        return Ok(());
    }
    let mut run_trial = || {
        begin_trial(&mut record, Some(request.id.clone()), request.generation.clone(), request.management.clone())?;
        files::write(Path::new(store::APPLIED_FILE), b"")?;
        let responders = wait_for_verdict(Duration::from_secs(request.timeout_s.into()) + VERDICT_MARGIN)?;
        let generation = record
            .fallback
            .take()
            .map_or_else(|| record.current.clone(), |earlier_fallback| earlier_fallback.generation);
        let fallback = (!responders.is_empty()).then_some(Fallback { generation, responders });
        commit(NetworkRecord {
            fallback,
            last_trial_result: Some((request.id.clone(), None)),
            is_restored: false,
            ..record.clone()
        })
    };
    run_trial().inspect_err(|error| {
        drop(files::write_json(Path::new(store::VERDICT_FILE), &Verdict::Reject(error.to_string())))
    })
}

/// Rolls back a trial that was not committed.
pub fn roll_back() -> Result {
    let _lock = store::lock()?;
    roll_back_pending_trial(NetworkRecord::read()?).map(drop)
}

/// Restores the files of a trial that a reboot has interrupted. It runs before any network manager.
pub fn recover_at_boot() -> Result {
    let _lock = store::lock()?;
    let mut record = NetworkRecord::read()?;
    let Some(journal) = record.trial.take() else {
        return if record.current.boot_file.is_none() { switch::write_boot_file(&record.current) } else { Ok(()) };
    };
    eprintln!("restoring the network configuration from before the interrupted change");
    let _ = store::release_reserved_space();
    switch::write_files(&journal.to, &journal.from)?;
    let resolver_result = switch::restore_resolv_conf(journal.resolv_conf.as_deref());
    let hotplug_result = switch::replay_hotplug(&journal.to, &journal.from);
    end_failed_trial(record, journal, "the host was rebooted during the trial".to_owned())
        .and(hotplug_result)
        .and(resolver_result)
}

/// Tries the fallback if the first boot after a change gets no ping reply. If that gets none either, the fault is
/// outside this host, and the change stays.
pub fn fall_back_if_unreachable() -> Result {
    let NetworkRecord { fallback: Some(Fallback { generation, responders }), current, .. } = NetworkRecord::read()?
    else {
        return Ok(());
    };
    let is_reachable = wait_for_any_responder(&responders)?;
    let _lock = store::lock()?;
    let mut record = roll_back_pending_trial(NetworkRecord::read()?)?;
    if record.current != current {
        return Ok(());
    }
    if is_reachable {
        return NetworkRecord { fallback: None, ..record }.write();
    }
    if !program::run(&["systemctl", "list-units", "--plain", "--no-legend", "quorate-vm-*.scope"])?.is_empty() {
        return Err(Error::Check("no host and no gateway responds, but guests run on this host".to_owned()));
    }
    eprintln!("no host and no gateway responds; trying the network configuration from before the last change");
    begin_trial(&mut record, None, generation.clone(), None)?;
    if !wait_for_any_responder(&responders)? {
        return Err(Error::Check("nothing responds with the former configuration either".to_owned()));
    }
    // The switch may only just have finished its own boot.
    let mut record = roll_back_pending_trial(record)?;
    if wait_for_any_responder(&responders)? {
        return Ok(());
    }
    begin_trial(&mut record, None, generation, None)?;
    commit(NetworkRecord { fallback: None, is_restored: true, ..record })
}

/// Gives all interfaces back to their former network manager, without any check. Fails unless `is_confirmed`.
pub fn release(is_confirmed: bool) -> Result {
    let _lock = store::lock()?;
    let mut record = roll_back_pending_trial(NetworkRecord::read()?)?;
    if record.current == Generation::default() {
        return Err(Error::Rejected("Quorate manages no interface of this host".to_owned()));
    }
    if !is_confirmed {
        return Err(Error::Rejected(format!(
            "this removes the definitions of {} with their addresses, and restores the configuration from before \
             Quorate without a check or a rollback; if the host responds, use `quorate host network release`, and \
             otherwise repeat this with --yes",
            format_list(record.current.config.interfaces.keys())
        )));
    }
    // An interface that does not come up is left to the administrator at the console.
    let switch_result = begin_trial(&mut record, None, Generation::default(), None);
    let Some(journal) = &record.trial else { return switch_result };
    // The commit forgets which files have to be restored.
    switch::write_files(&journal.from, &journal.to)?;
    commit(NetworkRecord { fallback: None, is_restored: false, ..record }).and(switch_result)
}

fn begin_trial(
    record: &mut NetworkRecord,
    id: Option<String>,
    to: Generation,
    management: Option<ManagementAddress>,
) -> Result {
    // A rollback restores what ran before, including edits that the change discards.
    let mut from = Generation { files: Default::default(), ..record.current.clone() };
    for path in record.current.files.keys() {
        from.files.extend(files::read_text(path)?.map(|text| (path.clone(), text)));
    }
    let resolv_conf = if to.uses_backend(Backend::NetworkManager) { switch::read_resolv_conf()? } else { None };
    let journal = RollbackJournal { id, from, to, management, resolv_conf };
    let record_with_trial = NetworkRecord { trial: Some(journal.clone()), ..record.clone() };
    store::reserve_space()
        .and_then(|()| record_with_trial.write())
        .inspect_err(|_| drop(store::release_reserved_space()))?;
    *record = record_with_trial;
    switch::switch(&journal.from, &journal.to)
}

fn wait_for_verdict(timeout: Duration) -> Result<BTreeSet<IpAddr>> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        match files::read_json(Path::new(store::VERDICT_FILE))? {
            Some(Verdict::Keep(responders)) => return Ok(responders),
            Some(Verdict::Reject(why)) => return Err(Error::Check(why)),
            None => std::thread::sleep(POLL_INTERVAL),
        }
    }
    Err(Error::Check("hostd stopped or hung before it had checked the change".to_owned()))
}

fn commit(mut record: NetworkRecord) -> Result {
    let Some(journal) = record.trial.take() else { return Ok(()) };
    record.current = journal.to;
    if record.current.boot_file.is_some() {
        switch::write_boot_file(&record.current)?;
    }
    record.write()?;
    match record.current.config.interfaces.is_empty() {
        true => eprintln!("the former network managers have all interfaces again"),
        false => eprintln!("the network configuration is permanent now"),
    }
    switch::write_boot_file(&record.current).and(store::release_reserved_space())
}

/// Rolls back the record's trial, if it has one. The caller has the lock, so the trial's process is gone.
fn roll_back_pending_trial(mut record: NetworkRecord) -> Result<NetworkRecord> {
    let Some(journal) = record.trial.take() else { return Ok(record) };
    let mut why = match files::read_json(Path::new(store::VERDICT_FILE)) {
        Ok(Some(Verdict::Reject(why))) => why,
        _ => "the trial was stopped".to_owned(),
    };
    eprintln!("rolling the network change back");
    let _ = store::release_reserved_space();
    let switch_result = switch::switch(&journal.to, &journal.from);
    let address_result = journal.management.as_ref().map_or(Ok(()), switch::ensure_address);
    let resolver_result = switch::restore_resolv_conf(journal.resolv_conf.as_deref());
    if let Err(error) = address_result.and(switch_result).and(resolver_result) {
        why = format!("{why}; the rollback was incomplete: {error}");
    }
    // If a file cannot be restored, the journal stays for the next boot.
    switch::write_files(&journal.to, &journal.from)?;
    end_failed_trial(record, journal, why)
}

fn end_failed_trial(mut record: NetworkRecord, journal: RollbackJournal, why: String) -> Result<NetworkRecord> {
    switch::write_boot_file(&journal.from)?;
    record.last_trial_result = journal.id.map(|id| (id, Some(why))).or(record.last_trial_result);
    record.write().map(|()| record)
}

fn wait_for_any_responder(addresses: &BTreeSet<IpAddr>) -> Result<bool> {
    let deadline = Instant::now() + BOOT_TIMEOUT;
    while ping::responders(addresses.iter().copied())?.is_empty() {
        if Instant::now() > deadline {
            return Ok(false);
        }
        std::thread::sleep(PING_INTERVAL);
    }
    Ok(true)
}
