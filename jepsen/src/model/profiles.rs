//! Model of the change between failover profiles (docs/design/permits.md, *Failover profiles*): one host, its watchdog,
//! and any number of successive leaders. The site goes from `default` to `fast`, back, and to `fast` again.
//!
//! The guest is the worst case: after its lease has expired, it writes until the watchdog resets the host. Grants and
//! evidence take no time here, because [`super::permits`] checks their delays.

use stateright::{Model, Property};

use super::{ModelCheckResult, check_model};

/// Settings are numbered from 0, and the odd ones are `fast`.
const LAST_SETTING: u8 = 3;
/// Ticks of a lease, and also from its expiry to the reset.
const LONG_TICKS: u8 = 2;
const SHORT_TICKS: u8 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProfileRule {
    /// A leader waits by the host's confirmation, not by the setting.
    WaitLongUnlessConfirmed,
    /// A new leader applies the log of its predecessors before it issues a grant.
    GrantFromCurrentSetting,
    ChangeEndsConfirmation,
    RebootEndsConfirmation,
    ConfirmationNamesSetting,
    ConfirmationNamesBoot,
    /// A host confirms only with a short grant that outlasts every long lease.
    GrantOutlastsLongLeases,
    /// A host confirms the short reset only after its watchdog has acknowledged it.
    WatchdogAcknowledges,
    /// A host takes its terms from grants, not from its applied state.
    TermsOnlyFromGrants,
    /// A restarted hostd leaves its request to the watchdog alone until it has a grant.
    HostdKeepsTerms,
    /// A restarted watchdog reads the request first.
    WatchdogKeepsTerms,
}

impl ProfileRule {
    pub const ALL: [ProfileRule; 11] = [
        ProfileRule::WaitLongUnlessConfirmed,
        ProfileRule::GrantFromCurrentSetting,
        ProfileRule::ChangeEndsConfirmation,
        ProfileRule::RebootEndsConfirmation,
        ProfileRule::ConfirmationNamesSetting,
        ProfileRule::ConfirmationNamesBoot,
        ProfileRule::GrantOutlastsLongLeases,
        ProfileRule::WatchdogAcknowledges,
        ProfileRule::TermsOnlyFromGrants,
        ProfileRule::HostdKeepsTerms,
        ProfileRule::WatchdogKeepsTerms,
    ];

    /// Checks the model, with or without the rule.
    pub fn check(self, with_rule: bool) -> ModelCheckResult {
        check_model(Profiles { omitted_rule: (!with_rule).then_some(self) })
    }
}

struct Profiles {
    omitted_rule: Option<ProfileRule>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Confirmation {
    #[default]
    Missing,
    Lease,
    LeaseAndWatchdog,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Log {
    setting: u8,
    confirmation: Confirmation,
}

/// A confirmation in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Report {
    setting: u8,
    has_rebooted: bool,
    confirmation: Confirmation,
}

/// What hostd has observed, and the ticks until every lease from before that has expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Timer {
    setting: u8,
    is_acknowledged: bool,
    remaining_ticks: u8,
    is_outlasted: bool,
}

/// The part of the host that is of an older release until the reboot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum OutdatedComponent {
    /// It cannot decode a grant with terms.
    Hostd,
    Watchdog,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
struct Host {
    has_rebooted: bool,
    outdated_component: Option<OutdatedComponent>,
    /// The setting of the last grant to this hostd.
    granted_setting: Option<u8>,
    timer: Option<Timer>,
    /// The fast settings in the request to the watchdog, and in its acknowledgement.
    requested_setting: Option<u8>,
    acknowledged_setting: Option<u8>,
    is_watchdog_fast: bool,
    /// Ticks until the guest's deadline, and since then.
    lease_ticks: u8,
    overrun_ticks: u8,
    is_writing: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct ProfilesState {
    log: Log,
    is_reboot_logged: bool,
    /// Set while the host is unreachable: the log as the leader has applied it, which may be older than the host's.
    applied_log_while_lost: Option<Log>,
    /// The leader has not applied the last change of the setting.
    is_leader_behind: bool,
    /// Ticks since the leader's last grant, or since its election.
    ticks_since_grant: u8,
    report: Option<Report>,
    host: Host,
    /// The evidence that released the permit, and the ticks that the leader had waited.
    released: Option<(Evidence, u8)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Evidence {
    Lease,
    /// The fence device may lie.
    Power,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Tick,
    ChangeProfile,
    Elect,
    Grant,
    /// hostd updates its request to the watchdog, and reads the acknowledgement.
    SyncTimers,
    SwitchWatchdog,
    SendReport,
    DecideReport,
    RestartHostd,
    RestartWatchdog,
    Reboot,
    ReportReboot,
    MarkLost,
    Recover,
    Fence(Evidence),
}

fn is_fast(setting: u8) -> bool {
    setting % 2 == 1
}

fn lease_ticks(is_fast: bool) -> u8 {
    if is_fast { SHORT_TICKS } else { LONG_TICKS }
}

impl Profiles {
    fn is_rule_enabled(&self, rule: ProfileRule) -> bool {
        self.omitted_rule != Some(rule)
    }

    fn fencing_delay_ticks(&self, applied: Log, evidence: Evidence) -> u8 {
        let is_assumed = is_fast(applied.setting) && !self.is_rule_enabled(ProfileRule::WaitLongUnlessConfirmed);
        match (evidence, if is_assumed { Confirmation::LeaseAndWatchdog } else { applied.confirmation }) {
            (Evidence::Lease, confirmation) => 2 * lease_ticks(confirmation == Confirmation::LeaseAndWatchdog),
            (Evidence::Power, confirmation) => lease_ticks(confirmation != Confirmation::Missing),
        }
    }
}

impl Host {
    fn tick(&mut self) {
        if let Some(timer) = &mut self.timer {
            timer.remaining_ticks = timer.remaining_ticks.saturating_sub(1);
        }
        match self.lease_ticks {
            0 => self.overrun_ticks += u8::from(self.is_writing),
            _ => self.lease_ticks -= 1,
        }
        // The reset is not a reboot here, so that a later grant lets the guest write again.
        if self.overrun_ticks >= lease_ticks(self.is_watchdog_fast) {
            (self.is_writing, self.overrun_ticks) = (false, 0);
        }
    }

    fn accept_grant(&mut self, setting: u8, lists_permit: bool) {
        let lease = lease_ticks(is_fast(setting));
        self.granted_setting = Some(setting);
        if let Some(timer) = &mut self.timer {
            timer.is_outlasted |= timer.setting == setting && lease >= timer.remaining_ticks;
        }
        if lists_permit {
            (self.lease_ticks, self.overrun_ticks, self.is_writing) = (self.lease_ticks.max(lease), 0, true);
        }
    }

    fn sync_timers(&mut self, setting: u8) {
        self.requested_setting = Some(setting).filter(|setting| is_fast(*setting));
        let is_acknowledged = self.acknowledged_setting == Some(setting);
        let current_timer =
            self.timer.filter(|timer| (timer.setting, timer.is_acknowledged) == (setting, is_acknowledged));
        let new_timer = Timer { setting, is_acknowledged, remaining_ticks: LONG_TICKS, is_outlasted: false };
        self.timer = self.requested_setting.map(|_| current_timer.unwrap_or(new_timer));
    }
}

impl Model for Profiles {
    type State = ProfilesState;
    type Action = Action;

    fn init_states(&self) -> Vec<ProfilesState> {
        let running = |outdated_component| Host {
            outdated_component,
            lease_ticks: LONG_TICKS,
            is_writing: true,
            ..Host::default()
        };
        let outdated_components = [None, Some(OutdatedComponent::Hostd), Some(OutdatedComponent::Watchdog)];
        outdated_components
            .map(|outdated_component| ProfilesState { host: running(outdated_component), ..ProfilesState::default() })
            .into()
    }

    fn actions(&self, state: &ProfilesState, actions: &mut Vec<Action>) {
        use Action::*;
        // An unreachable host gets no grant, so nothing can start again after the release.
        if state.released.is_none() {
            actions.extend([Tick, ChangeProfile, Elect, Grant, SyncTimers, SwitchWatchdog, SendReport, DecideReport]);
            actions.extend([RestartHostd, RestartWatchdog, Reboot, ReportReboot, MarkLost, Recover]);
            actions.extend([Fence(Evidence::Lease), Fence(Evidence::Power)]);
        }
    }

    /// `None` where the action is not possible, or changes nothing.
    fn next_state(&self, before: &ProfilesState, action: Action) -> Option<ProfilesState> {
        let mut state = before.clone();
        let host = &mut state.host;
        match action {
            Action::Tick => {
                state.ticks_since_grant = (before.ticks_since_grant + 1).min(2 * LONG_TICKS);
                host.tick();
            }
            Action::ChangeProfile => {
                state.log.setting = Some(before.log.setting + 1).filter(|next| *next <= LAST_SETTING)?;
                if self.is_rule_enabled(ProfileRule::ChangeEndsConfirmation) {
                    state.log.confirmation = Confirmation::Missing;
                }
            }
            Action::Elect => {
                (state.ticks_since_grant, state.applied_log_while_lost) =
                    (0, before.applied_log_while_lost.map(|_| before.log));
                state.is_leader_behind =
                    before.log.setting > 0 && !self.is_rule_enabled(ProfileRule::GrantFromCurrentSetting);
            }
            Action::Grant => {
                before.applied_log_while_lost.is_none().then_some(())?;
                state.ticks_since_grant = 0;
                let setting = before.log.setting - u8::from(before.is_leader_behind);
                if !is_fast(setting) || host.outdated_component != Some(OutdatedComponent::Hostd) {
                    host.accept_grant(setting, host.has_rebooted == before.is_reboot_logged);
                }
            }
            Action::SyncTimers => {
                (host.outdated_component != Some(OutdatedComponent::Hostd)).then_some(())?;
                let granted = host.granted_setting?;
                host.sync_timers(if self.is_rule_enabled(ProfileRule::TermsOnlyFromGrants) {
                    granted
                } else {
                    before.log.setting
                });
            }
            Action::SwitchWatchdog => {
                (host.outdated_component.is_none() && host.overrun_ticks == 0).then_some(())?;
                (host.acknowledged_setting, host.is_watchdog_fast) =
                    (host.requested_setting, host.requested_setting.is_some());
            }
            Action::SendReport => {
                let timer = host.timer?;
                (timer.is_outlasted || !self.is_rule_enabled(ProfileRule::GrantOutlastsLongLeases)).then_some(())?;
                let confirmation =
                    match timer.is_acknowledged || !self.is_rule_enabled(ProfileRule::WatchdogAcknowledges) {
                        true => Confirmation::LeaseAndWatchdog,
                        false => Confirmation::Lease,
                    };
                state.report = Some(Report { setting: timer.setting, has_rebooted: host.has_rebooted, confirmation });
            }
            Action::DecideReport => {
                let report = state.report.take()?;
                let is_any_setting =
                    is_fast(before.log.setting) && !self.is_rule_enabled(ProfileRule::ConfirmationNamesSetting);
                if (report.setting == before.log.setting || is_any_setting)
                    && (report.has_rebooted == before.is_reboot_logged
                        || !self.is_rule_enabled(ProfileRule::ConfirmationNamesBoot))
                {
                    state.log.confirmation = report.confirmation;
                    state.applied_log_while_lost = before.applied_log_while_lost.map(|_| state.log);
                }
            }
            Action::RestartHostd => {
                (host.granted_setting, host.timer) = (None, None);
                host.requested_setting =
                    host.requested_setting.filter(|_| self.is_rule_enabled(ProfileRule::HostdKeepsTerms));
            }
            Action::RestartWatchdog => host.is_watchdog_fast &= self.is_rule_enabled(ProfileRule::WatchdogKeepsTerms),
            Action::Reboot => *host = (!host.has_rebooted).then_some(Host { has_rebooted: true, ..Host::default() })?,
            Action::ReportReboot => {
                (host.has_rebooted && !before.is_reboot_logged).then_some(())?;
                (state.is_reboot_logged, state.applied_log_while_lost) = (true, None);
                if self.is_rule_enabled(ProfileRule::RebootEndsConfirmation) {
                    state.log.confirmation = Confirmation::Missing;
                }
            }
            Action::MarkLost => state.applied_log_while_lost = Some(before.log),
            Action::Recover => state.applied_log_while_lost = None,
            Action::Fence(evidence) => {
                (before.ticks_since_grant >= self.fencing_delay_ticks(before.applied_log_while_lost?, evidence))
                    .then_some(())?;
                // Only the guest matters from here on.
                let host = Host { lease_ticks: host.lease_ticks, is_writing: host.is_writing, ..Host::default() };
                state = ProfilesState {
                    host,
                    released: Some((evidence, before.ticks_since_grant)),
                    ..ProfilesState::default()
                };
            }
        }
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Profiles>> {
        vec![
            Property::<Profiles>::always("R1: one writer", |_, state| match state.released {
                None => true,
                Some((Evidence::Lease, _)) => !state.host.is_writing,
                Some((Evidence::Power, _)) => state.host.lease_ticks == 0,
            }),
            Property::<Profiles>::sometimes("a fast failover", |_, state| {
                state.released == Some((Evidence::Lease, 2 * SHORT_TICKS))
            }),
        ]
    }
}
