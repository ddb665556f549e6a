//! Reports this host's status to systemd. `systemctl status` shows one current line, and the journal records each alarm
//! once when it is raised and once when it clears.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use statemachine::view::host_status;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::host::Host;
use crate::member::Member;
use crate::{alarms, notify};

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Reports until hostd stops. `no_host` returns the status of a machine that belongs to no site.
pub async fn report(
    mut host: watch::Receiver<Option<Arc<Host>>>,
    no_host: impl Fn() -> String,
    cancel: CancellationToken,
) {
    let (mut reported, mut known) = (String::new(), BTreeMap::new());
    loop {
        let now = host.borrow_and_update().clone();
        let alarms: BTreeMap<_, _> =
            now.iter().flat_map(|host| alarms::of(host)).map(|alarm| (without_numbers(&alarm), alarm)).collect();
        for (_, alarm) in alarms.iter().filter(|(kind, _)| !known.contains_key(*kind)) {
            tracing::warn!("alarm: {alarm}");
        }
        for (_, alarm) in known.iter().filter(|(kind, _)| !alarms.contains_key(*kind)) {
            tracing::info!("alarm cleared: {alarm}");
        }
        let line = match &now {
            Some(host) => line(&host.member, &alarms),
            None => no_host(),
        };
        known = alarms;
        if line != reported {
            if now.is_none() {
                tracing::info!("{line}");
            }
            notify::status(&line);
            reported = line;
        }
        tokio::select! {
            () = cancel.cancelled() => return,
            changed = host.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

#[doc(hidden)]
#[deprecated(note = "use `report`")]
pub async fn tell(host: watch::Receiver<Option<Arc<Host>>>, no_host: impl Fn() -> String, cancel: CancellationToken) {
    report(host, no_host, cancel).await;
}

/// The identity of an alarm: its text without numbers that change, such as times and sizes. A numeric VM name is kept.
fn without_numbers(alarm: &str) -> String {
    let mut before = "";
    let kept = alarm.split(' ').filter(|token| {
        let names = std::mem::replace(&mut before, token).eq_ignore_ascii_case("vm");
        names || !token.starts_with(|sign: char| sign.is_ascii_digit())
    });
    kept.collect::<Vec<_>>().join(" ")
}

fn line(member: &Member, alarms: &BTreeMap<String, String>) -> String {
    let state = &member.fold().state;
    let site = state.site.as_ref().map_or_else(|| member.site().to_string(), |site| site.name.clone());
    let Some(host) = state.hosts.get(&member.own()) else { return format!("joining site {site}") };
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
