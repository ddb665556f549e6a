//! Reports this host's status to systemd. `systemctl status` shows one current line, and the journal records each alarm
//! once when it is raised and once when it clears.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use hostd_node::background::{Pass, PassResult, Task};
use statemachine::view::host_status;
use tokio::sync::watch;

use crate::host::Host;
use crate::member::Member;
use crate::{alarms, notify};

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// `uninitialized_status` returns the status of a machine that belongs to no site.
pub(crate) fn task(
    host: watch::Receiver<Option<Arc<Host>>>,
    uninitialized_status: impl Fn() -> String + Send + 'static,
) -> Task {
    let reporter = StatusReporter {
        host: host.clone(),
        uninitialized_status,
        last_status: String::new(),
        active_alarms: BTreeMap::new(),
    };
    Task::new("service-status", POLL_INTERVAL, reporter, |reporter| reporter.run_pass().boxed()).on_change(host)
}

struct StatusReporter<F> {
    host: watch::Receiver<Option<Arc<Host>>>,
    uninitialized_status: F,
    last_status: String,
    active_alarms: BTreeMap<String, String>,
}

impl<F: Fn() -> String> StatusReporter<F> {
    async fn run_pass(&mut self) -> PassResult {
        let current_host = self.host.borrow().clone();
        let alarms: BTreeMap<_, _> = current_host
            .iter()
            .flat_map(|host| alarms::texts(host))
            .map(|alarm| (without_numbers(&alarm), alarm))
            .collect();
        for (_, alarm) in alarms.iter().filter(|(kind, _)| !self.active_alarms.contains_key(*kind)) {
            tracing::warn!("alarm: {alarm}");
        }
        for (_, alarm) in self.active_alarms.iter().filter(|(kind, _)| !alarms.contains_key(*kind)) {
            tracing::info!("alarm cleared: {alarm}");
        }
        let line = match &current_host {
            Some(host) => status_line(&host.member, &alarms),
            None => (self.uninitialized_status)(),
        };
        self.active_alarms = alarms;
        if line != self.last_status {
            if current_host.is_none() {
                tracing::info!("{line}");
            }
            notify::status(&line);
            self.last_status = line;
        }
        Ok(Pass::Done)
    }
}

/// The identity of an alarm: its text without numbers that change, such as times and sizes. A numeric VM name is kept.
fn without_numbers(alarm: &str) -> String {
    let mut previous_token = "";
    let tokens = alarm.split(' ').filter(|token| {
        let is_vm_name = std::mem::replace(&mut previous_token, token).eq_ignore_ascii_case("vm");
        is_vm_name || !token.starts_with(|character: char| character.is_ascii_digit())
    });
    tokens.collect::<Vec<_>>().join(" ")
}

fn status_line(member: &Member, alarms: &BTreeMap<String, String>) -> String {
    let state = &member.current_fold().state;
    let site = state.site.as_ref().map_or_else(|| member.site().to_string(), |site| site.name.clone());
    let Some(host) = state.hosts.get(&member.local_host_id()) else { return format!("joining site {site}") };
    let guests = host.usage.vms;
    let alarm = alarms.values().next().map(|alarm| format!("; ALARM: {alarm}")).unwrap_or_default();
    format!("host {} of site {site}: {}, {guests} guests{alarm}", host.name, host_status(host))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarm_identity_ignores_numbers_but_not_vm_names() {
        let [then, now] =
            ["03:38:07Z", "03:38:12Z"].map(|at| format!("invalid: the time is 2030-01-25T{at}, and it expired"));
        assert_eq!(without_numbers(&then), without_numbers(&now));
        for [one, other] in [["web1", "web2"], ["10.0.0.5", "10.0.0.6"]] {
            let ends = |name| without_numbers(&format!("vm {name} ends again"));
            assert_ne!(ends(one), ends(other));
        }
    }
}
