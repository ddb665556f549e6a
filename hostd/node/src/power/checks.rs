//! Checks of fence devices. The leader queries each device once an hour and whenever it is changed, so that a changed
//! password or a wrong address raises an alarm before a host is lost.
//!
//! A status that was read while the host was provably running goes into the log, where it decides whether the device
//! is trusted ([`statemachine::fencing::devices_for`]).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use hostd_api::host::FenceDeviceTestResult;
use hostd_api::rows::Message;
use serde::Deserialize;
use statemachine::command::{Actor, Command};
use statemachine::fencing::{self, kdump};
use statemachine::fold::Fold;
use statemachine::ids::{BootId, HostId};
use statemachine::state::{FenceDevice, Liveness, PowerAction, State};
use tokio::time::Instant;

use super::agents::{Device, FenceAgents, PlugStatus};
use super::secrets;
use crate::background::{Pass, PassResult, Task};
use crate::member::Member;

const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// For a host with an unverified or failing device. Not shorter, because BMCs lock an account after repeated failed logins.
const UNVERIFIED_INTERVAL: Duration = Duration::from_secs(300);
/// After a device returned a status that could not be recorded.
const RETRY_DELAY: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

const REPORTS_OFF_REASON: &str = "it reported the host as off while the host was running, so it controls another machine or outlet and is not \
     used for fencing; correct its address or plug with `quorate fence-device create`, or, if the cabling was wrong, \
     delete the device and create it again";
const NOT_VERIFIED_REASON: &str = "it is not verified and is not used for fencing, because the host did not respond to the \
    leader during the check; the host must be up and its TCP port reachable";
const FAILED_LAST_CHECK_REASON: &str = "it returned an error at its last check";
const INCONCLUSIVE_REASON: &str = "it reports the host as off, and the host is listed as up but did not respond during the \
    check; repeat the test in a few seconds";

/// The status in a result, unless the log already has it or cannot accept it.
fn status_to_record(device_result: &FenceDeviceTestResult, recorded_power: Option<PowerAction>) -> Option<PowerAction> {
    device_result.power.filter(|power| fencing::replaces_check_result(recorded_power, *power))
}

/// The last check of one host's devices.
struct FenceDeviceCheck {
    checked_at: Instant,
    /// The definitions that were checked.
    devices: Vec<FenceDevice>,
    device_results: Vec<FenceDeviceTestResult>,
    /// By device name.
    off_plugs: BTreeMap<String, Vec<String>>,
    /// The host responded before and after the devices were queried, in the same boot.
    host_was_running: bool,
}

impl FenceDeviceCheck {
    /// How long until the next check.
    fn interval(&self, state: &State, host: HostId) -> Duration {
        let recorded_power =
            |device_result: &FenceDeviceTestResult| fencing::reported_power(state, host, &device_result.device);
        let is_unrecorded = |device_result: &FenceDeviceTestResult| {
            status_to_record(device_result, recorded_power(device_result)).is_some()
        };
        // Only `fence_kdump` returns neither a status nor an error.
        let is_unverified = |device_result: &FenceDeviceTestResult| {
            device_result.power.is_some() && recorded_power(device_result) != Some(PowerAction::On)
        };
        if is_alive(state, host) && self.device_results.iter().any(is_unrecorded) {
            RETRY_DELAY
        } else if self
            .device_results
            .iter()
            .any(|device_result| device_result.error.is_some() || is_unverified(device_result))
        {
            UNVERIFIED_INTERVAL
        } else {
            CHECK_INTERVAL
        }
    }

    /// Why this device would not fence its host.
    fn failure<'a>(&self, state: &State, host: HostId, device_result: &'a FenceDeviceTestResult) -> Option<&'a str> {
        if device_result.error.is_some() || device_result.power.is_none() {
            return device_result.error.as_deref();
        }
        if self.host_was_running && device_result.power == Some(PowerAction::Off) {
            return Some(REPORTS_OFF_REASON);
        }
        match fencing::reported_power(state, host, &device_result.device) {
            Some(PowerAction::Off) => Some(REPORTS_OFF_REASON),
            None if !self.host_was_running => Some(NOT_VERIFIED_REASON),
            _ => None,
        }
    }

    /// A failure, preceded by the plugs that were off.
    fn prefix_off_plugs(&self, device: &str, failure: &str) -> String {
        let plugs = self.off_plugs.get(device).into_iter().flatten();
        plugs.map(|plug| format!("plug {plug} is off: ")).chain([failure.to_owned()]).collect()
    }

    /// The response to `quorate fence-device test`. `off` passes only for a host that is not listed as up.
    fn results(&self, state: &State, host: HostId) -> Vec<FenceDeviceTestResult> {
        let result = |device_result: &FenceDeviceTestResult| {
            let contradicts_log = device_result.power == Some(PowerAction::Off) && is_alive(state, host);
            let error = self.failure(state, host, device_result).or(contradicts_log.then_some(INCONCLUSIVE_REASON));
            FenceDeviceTestResult {
                error: error.map(|why| self.prefix_off_plugs(&device_result.device, why)),
                ..device_result.clone()
            }
        };
        self.device_results.iter().map(result).collect()
    }
}

fn is_alive(state: &State, host: HostId) -> bool {
    state.hosts.get(&host).is_some_and(|host| host.liveness == Liveness::Alive)
}

/// The last check of each host, while this host is the leader.
#[derive(Default)]
pub struct FenceDeviceChecks {
    by_host: Mutex<BTreeMap<HostId, FenceDeviceCheck>>,
}

impl FenceDeviceChecks {
    /// Queries the devices of a host and records the results. Runs on the leader, which can decrypt their passwords.
    pub async fn check_devices(&self, member: &Member, host: HostId) -> Vec<FenceDeviceTestResult> {
        let (started_at, fold) = (Instant::now(), member.current_fold());
        let Some(devices) = fold.state.fence_devices.get(&host).cloned() else { return Vec::new() };
        // The log lists a host as alive for seconds after it lost power. Relying on that would disqualify a correct
        // device just when it is needed, so the host itself must respond on both sides of the query.
        let boot = probe_boot_id(member, &fold, host).await;
        let (mut device_results, mut off_plugs) = (Vec::new(), BTreeMap::new());
        for (device, status) in devices.iter().zip(query_devices(member, host, &devices).await) {
            let Some(status) = status.transpose() else {
                device_results.push(FenceDeviceTestResult { device: device.name.clone(), power: None, error: None });
                continue;
            };
            device_results.push(device_result(&device.name, status.clone().map(|status| status.power)));
            off_plugs.extend(status.ok().map(|status| (device.name.clone(), status.off_plugs)));
        }
        let host_was_running = boot.is_some() && probe_boot_id(member, &fold, host).await == boot;
        let mut check =
            FenceDeviceCheck { checked_at: started_at, devices, device_results, off_plugs, host_was_running };
        if host_was_running {
            record_results(member, host, &mut check).await;
        }
        let results = check.results(&member.current_fold().state, host);
        self.store(host, check);
        results
    }

    fn store(&self, host: HostId, check: FenceDeviceCheck) {
        self.by_host.lock().unwrap_or_else(PoisonError::into_inner).insert(host, check);
    }

    /// The host whose check is due and oldest. An unreachable host is left to the power orders.
    fn next_due_host(&self, state: &State, now: Instant) -> Option<HostId> {
        let checks = self.by_host.lock().unwrap_or_else(PoisonError::into_inner);
        let is_fresh = |host: &HostId, devices: &[FenceDevice]| {
            let check = checks.get(host);
            check.is_some_and(|check| check.devices == devices && now < check.checked_at + check.interval(state, *host))
        };
        let due = state.fence_devices.iter().filter(|(host, devices)| !is_fresh(host, devices));
        let due = due.filter(|(host, _)| !state.lost_hosts.contains(host)).map(|(host, _)| *host);
        due.min_by_key(|host| checks.get(host).map(|check| check.checked_at))
    }

    /// Devices that would not fence their host. Every host reports those that the log disqualifies or lists as failing;
    /// the leader adds the errors of its own checks.
    pub fn alarms(&self, state: &State) -> Vec<Message> {
        let checks = self.by_host.lock().unwrap_or_else(PoisonError::into_inner);
        let mut alarms = Vec::new();
        for (host, devices) in state.fence_devices.iter() {
            let Some(stored_host) = state.hosts.get(host) else { continue };
            let check = checks.get(host).filter(|check| check.devices == *devices);
            for (index, device) in devices.iter().enumerate() {
                let is_disqualified = fencing::reported_power(state, *host, &device.name) == Some(PowerAction::Off);
                let failure = check.and_then(|check| check.failure(state, *host, check.device_results.get(index)?));
                let why = failure.or(is_disqualified.then_some(REPORTS_OFF_REASON));
                let why = why.or(fencing::is_failing(state, *host, &device.name).then_some(FAILED_LAST_CHECK_REASON));
                alarms.extend(why.map(|why| alarm(&stored_host.name, &device.name, &device.agent, why)));
            }
        }
        alarms
    }

    fn clear(&self) {
        self.by_host.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

fn alarm(host: &str, device: &str, agent: &str, why: &str) -> Message {
    let effect = if agent == kdump::AGENT { "would not wait for a crash dump" } else { "would not power it off" };
    let text = format!(
        "fence device {device} of host {host} {effect}: {why}; after the fix, run `quorate fence-device test {host}`"
    );
    let params = [("host", host.to_owned()), ("device", device.to_owned()), ("why", why.to_owned())];
    Message::new("fence-device-fails", params, text)
}

/// The boot id of the host, if it responds now.
async fn probe_boot_id(member: &Member, fold: &Fold, host: HostId) -> Option<BootId> {
    #[derive(Deserialize)]
    struct Status {
        boot: BootId,
    }
    if host == member.local_host_id() {
        return fold.state.hosts.get(&host).map(|local_host| local_host.facts.boot);
    }
    let status = tokio::time::timeout(PROBE_TIMEOUT, member.peers().get_json::<Status>(fold, host, "/v1/status")).await;
    Some(status.ok()?.ok()?.boot)
}

/// One status for each device, in their order. `fence_kdump` has none, and only has to be installed.
async fn query_devices(
    member: &Member,
    host: HostId,
    devices: &[FenceDevice],
) -> Vec<Result<Option<PlugStatus>, String>> {
    match secrets::decrypt(member, host, devices) {
        Ok(decrypted) => {
            let agents = FenceAgents::default();
            let status = async |device: &Device| match device.agent == kdump::AGENT {
                true => agents.installed_path(&device.agent).map(|_| None),
                false => agents.status_of_each_plug(device).await.map(Some),
            };
            join_all(decrypted.iter().map(status)).await
        }
        Err(why) => vec![Err(why); devices.len()],
    }
}

/// Writes the statuses that differ from the log. A failed write fails the check of that device.
async fn record_results(member: &Member, host: HostId, check: &mut FenceDeviceCheck) {
    for (device, device_result) in check.devices.iter().zip(&mut check.device_results) {
        let fold = member.current_fold();
        let recorded_power = fencing::reported_power(&fold.state, host, &device.name);
        let is_failing = device_result.error.is_some();
        let has_changed = fencing::is_failing(&fold.state, host, &device.name) != is_failing;
        // A leader that cannot decrypt the credentials has learned nothing about the device.
        if has_changed && recorded_power == Some(PowerAction::On) && member.ca_key_store().has_key() {
            let command = Command::FenceDeviceHealth { host, device: Box::new(device.clone()), is_failing };
            if let Err(problem) = member.propose(Actor::LeaderTask(member.local_host_id()), None, command).await {
                device_result
                    .error
                    .get_or_insert(format!("cannot record its status in the log: {}", problem.detail_with_action()));
            }
        }
        let Some(power) = status_to_record(device_result, recorded_power) else { continue };
        let command = Command::FenceDeviceCheck { host, device: Box::new(device.clone()), power };
        if let Err(problem) = member.propose(Actor::LeaderTask(member.local_host_id()), None, command).await {
            device_result.error =
                Some(format!("cannot record its status in the log: {}", problem.detail_with_action()));
        }
    }
}

/// Runs the checks that are due. A failing device has its own alarm.
pub fn task(member: Arc<Member>, checks: Arc<FenceDeviceChecks>) -> Task {
    let leadership = member.node().leadership();
    Task::with_reset(
        "fence-device-checks",
        POLL_INTERVAL,
        (member, checks),
        |(member, checks)| check_next(member, checks).boxed(),
        |(_, checks)| checks.clear(),
    )
    .leader_only(leadership)
    .delay_first_pass()
}

async fn check_next(member: &Member, checks: &FenceDeviceChecks) -> PassResult {
    if !member.ca_key_store().has_key() {
        checks.clear();
        return Ok(Pass::Skipped);
    }
    let Some(host) = checks.next_due_host(&member.current_fold().state, Instant::now()) else { return Ok(Pass::Done) };
    checks.check_devices(member, host).await;
    Ok(Pass::RunAgainAfter(Duration::ZERO))
}

fn device_result(device: &str, status: Result<PowerAction, String>) -> FenceDeviceTestResult {
    FenceDeviceTestResult { device: device.to_owned(), power: status.as_ref().ok().copied(), error: status.err() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_site::Site;

    const HOST: HostId = HostId(1);

    fn set_device(site: &Site, address: &str) -> FenceDevice {
        let options = BTreeMap::from([("ip".to_owned(), address.to_owned())]);
        let (name, agent) = ("ipmi".to_owned(), "fence_ipmilan".to_owned());
        let device = FenceDevice { name, agent, options, secrets: BTreeMap::new(), order: 1 };
        site.run_as_root(Command::FenceDeviceSet { host: HOST, device: Box::new(device.clone()) });
        device
    }

    fn log_status(site: &Site, device: &FenceDevice, power: PowerAction) {
        site.expect_accepted(
            Actor::LeaderTask(HOST),
            Command::FenceDeviceCheck { host: HOST, device: Box::new(device.clone()), power },
        );
    }

    fn check(checked_at: Instant, device: &FenceDevice, status: Result<PowerAction, &str>) -> FenceDeviceCheck {
        let device_results = vec![device_result(&device.name, status.map_err(str::to_owned))];
        FenceDeviceCheck {
            checked_at,
            devices: vec![device.clone()],
            device_results,
            off_plugs: BTreeMap::new(),
            host_was_running: true,
        }
    }

    fn alarm_causes(checks: &FenceDeviceChecks, site: &Site) -> Vec<String> {
        checks.alarms(&site.current_fold().state).into_iter().map(|alarm| alarm.params["why"].clone()).collect()
    }

    #[test]
    fn a_verified_device_is_checked_once_an_hour_and_again_when_it_is_changed() {
        let (site, checks, now) = (Site::with_hosts(3), FenceDeviceChecks::default(), Instant::now());
        assert_eq!(checks.next_due_host(&site.current_fold().state, now), None, "no host has a device");
        let device = set_device(&site, "192.0.2.1");
        assert_eq!(checks.next_due_host(&site.current_fold().state, now), Some(HOST));
        log_status(&site, &device, PowerAction::On);
        checks.store(HOST, check(now, &device, Ok(PowerAction::On)));
        assert_eq!(checks.next_due_host(&site.current_fold().state, now + CHECK_INTERVAL / 2), None);
        assert_eq!(checks.next_due_host(&site.current_fold().state, now + CHECK_INTERVAL), Some(HOST));
        set_device(&site, "192.0.2.2");
        assert_eq!(checks.next_due_host(&site.current_fold().state, now), Some(HOST), "another address");
    }

    #[test]
    fn an_unverified_device_is_checked_again_sooner() {
        let (site, now) = (Site::with_hosts(3), Instant::now());
        let device = set_device(&site, "192.0.2.1");
        let interval = |status| check(now, &device, status).interval(&site.current_fold().state, HOST);
        assert_eq!(interval(Ok(PowerAction::On)), RETRY_DELAY, "the status is not in the log, as after an upgrade");
        assert_eq!(interval(Err("wrong password")), UNVERIFIED_INTERVAL);
        log_status(&site, &device, PowerAction::Off);
        assert_eq!(interval(Ok(PowerAction::Off)), UNVERIFIED_INTERVAL);
    }

    #[test]
    fn a_device_that_does_not_respond_is_an_alarm_until_it_does_or_is_changed() {
        let (site, checks, now) = (Site::with_hosts(3), FenceDeviceChecks::default(), Instant::now());
        let device = set_device(&site, "192.0.2.1");
        checks.store(HOST, check(now, &device, Err("wrong password")));
        assert_eq!(alarm_causes(&checks, &site), ["wrong password"]);
        checks.store(HOST, check(now, &device, Ok(PowerAction::On)));
        assert_eq!(checks.alarms(&site.current_fold().state), []);
        checks.store(HOST, check(now, &device, Err("wrong password")));
        set_device(&site, "192.0.2.2");
        assert_eq!(checks.alarms(&site.current_fold().state), [], "the check was of the old definition");
    }

    #[test]
    fn a_disqualified_device_is_an_alarm_on_a_host_that_never_checked_it() {
        let (site, checks) = (Site::with_hosts(3), FenceDeviceChecks::default());
        let device = set_device(&site, "192.0.2.1");
        log_status(&site, &device, PowerAction::Off);
        assert_eq!(alarm_causes(&checks, &site), [REPORTS_OFF_REASON]);
        set_device(&site, "192.0.2.2");
        assert_eq!(checks.alarms(&site.current_fold().state), []);
    }

    #[test]
    fn off_passes_the_test_only_for_a_verified_device_of_a_host_that_is_down() {
        let site = Site::with_hosts(3);
        let device = set_device(&site, "192.0.2.1");
        let error = |host_was_running| {
            let check = FenceDeviceCheck { host_was_running, ..check(Instant::now(), &device, Ok(PowerAction::Off)) };
            check.results(&site.current_fold().state, HOST).remove(0).error
        };
        assert_eq!(error(true).as_deref(), Some(REPORTS_OFF_REASON));
        assert_eq!(error(false).as_deref(), Some(NOT_VERIFIED_REASON));
        log_status(&site, &device, PowerAction::On);
        assert_eq!(error(false).as_deref(), Some(INCONCLUSIVE_REASON));
        site.expect_accepted(Actor::LeaderTask(site.hosts[1]), Command::HostLost { host: HOST });
        assert_eq!(error(false), None);
    }
}
