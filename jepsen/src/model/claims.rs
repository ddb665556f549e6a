//! Model of the failover claims of one VM (docs/design/standby.md): two sites, which lose power at any time, and a
//! repository whose reads and writes are delayed. The clocks agree, and no site loses its log.

use stateright::{Model, Property};

use super::{ModelCheckResult, check_model};

/// Enough for a failover and a failback, with two cancellations or one unplanned failover.
const MAX_CLAIM_NUMBER: u8 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimRule {
    /// The holder gives the VM up in its log before it writes the claim of its successor.
    DemoteBeforeWriting,
    /// The backup of a handover is made after the guest has stopped.
    StopBeforeBackup,
    /// The successor becomes the primary only after it has applied that backup.
    ApplyLastBackup,
    /// A site that has booted starts the VM only after it has read the claims.
    ReadAfterBoot,
    /// The claim of an unplanned failover is numbered by the time, so it wins over those that its site has not read.
    UnplannedClaimWins,
}

impl ClaimRule {
    pub const ALL: [ClaimRule; 5] = [
        ClaimRule::DemoteBeforeWriting,
        ClaimRule::StopBeforeBackup,
        ClaimRule::ApplyLastBackup,
        ClaimRule::ReadAfterBoot,
        ClaimRule::UnplannedClaimWins,
    ];

    /// Checks the model with or without the rule.
    pub fn check(self, with_rule: bool) -> ModelCheckResult {
        check_model(Claims { omitted_rule: (!with_rule).then_some(self) })
    }
}

struct Claims {
    omitted_rule: Option<ClaimRule>,
}

/// Ordered like `statemachine::backup::Claim`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Claim {
    number: u8,
    is_handover: bool,
    site: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Role {
    Primary,
    HandingOver,
    #[default]
    Standby,
    TakingOver,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Site {
    role: Role,
    claim: Claim,
    is_off: bool,
    has_read_since_boot: bool,
    is_vm_running: bool,
    /// Its disks have every write that no unplanned failover has given up.
    has_latest_data: bool,
    /// A read that is not in the log yet: the highest claim, and whether the other site has requested it.
    pending_read: Option<(Claim, bool)>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct ClaimsState {
    sites: [Site; 2],
    /// The repository's highest claim, and the claim number that each site has requested.
    highest_claim: Claim,
    takeover_requests: [Option<u8>; 2],
    /// A bit for the number of each handover whose backup has every write.
    current_backup_mask: u8,
    /// The administrator keeps the other site off until the repository has the claim of this unplanned failover.
    unwritten_failover: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    /// The guest starts, or writes again.
    Run,
    Stop,
    Read,
    Observe,
    Write,
    Request,
    Cancel,
    HandOver,
    TakeOver,
    ForceFailover,
    PowerOff,
    Boot,
}

impl Site {
    /// Keeps the VM under a new claim, which ends the requests for the old one.
    fn cancel_handover(&mut self, site_index: usize) {
        (self.role, self.claim) =
            (Role::Primary, Claim { number: self.claim.number + 1, is_handover: false, site: site_index });
    }

    fn observe(&mut self, site_index: usize, (highest, is_requested): (Claim, bool), current_backups: &mut u8) {
        self.has_read_since_boot = true;
        if highest > self.claim {
            self.claim = highest;
            if highest.site != site_index {
                (self.role, self.is_vm_running) = (Role::Standby, false);
            }
        }
        match (self.role, is_requested) {
            _ if highest != self.claim => {}
            (Role::Primary, true) => self.role = Role::HandingOver,
            (Role::HandingOver, false) => self.cancel_handover(site_index),
            // A handover that was never used is passed back with its backup.
            (Role::Standby, true) if self.has_handover(site_index) => {
                *current_backups |= (*current_backups & 1 << highest.number) << 1;
                self.claim = Claim { number: highest.number + 1, is_handover: true, site: 1 - site_index };
            }
            _ => {}
        }
    }

    fn has_handover(&self, site_index: usize) -> bool {
        self.claim.is_handover && self.claim.site == site_index
    }
}

impl Claims {
    fn omits(&self, rule: ClaimRule) -> bool {
        self.omitted_rule == Some(rule)
    }
}

impl Model for Claims {
    type State = ClaimsState;
    type Action = (Action, usize);

    fn init_states(&self) -> Vec<ClaimsState> {
        let primary = Site { role: Role::Primary, has_latest_data: true, ..Site::default() };
        vec![ClaimsState { sites: [primary, Site::default()], ..ClaimsState::default() }]
    }

    fn actions(&self, _: &ClaimsState, actions: &mut Vec<(Action, usize)>) {
        use Action::*;
        let all_actions =
            [Run, Stop, Read, Observe, Write, Request, Cancel, HandOver, TakeOver, ForceFailover, PowerOff, Boot];
        actions.extend(all_actions.into_iter().flat_map(|action| [(action, 0), (action, 1)]));
    }

    fn next_state(&self, before: &ClaimsState, (action, site_index): (Action, usize)) -> Option<ClaimsState> {
        let mut state = before.clone();
        let [site, other_site] = state.sites.get_disjoint_mut([site_index, 1 - site_index]).ok()?;
        let may_start = site.has_read_since_boot || self.omits(ClaimRule::ReadAfterBoot);
        let next_number = site.claim.number + 1;
        match (action, site.role) {
            (Action::Boot, _) if state.unwritten_failover != Some(1 - site_index) => site.is_off = false,
            _ if site.is_off => return None,
            (Action::PowerOff, _) => {
                *site = Site {
                    is_off: true,
                    has_read_since_boot: false,
                    is_vm_running: false,
                    pending_read: None,
                    ..*site
                };
            }
            (Action::Run, role) if site.is_vm_running || role == Role::Primary && may_start => {
                (site.is_vm_running, other_site.has_latest_data, state.current_backup_mask) = (true, false, 0);
            }
            (Action::Stop, _) => site.is_vm_running = false,
            (Action::Read, _) => {
                site.pending_read = Some((
                    state.highest_claim,
                    state.takeover_requests[1 - site_index] == Some(state.highest_claim.number),
                ))
            }
            (Action::Observe, _) => {
                let read = site.pending_read.take()?;
                site.observe(site_index, read, &mut state.current_backup_mask);
            }
            (Action::Write, role) => {
                state.highest_claim = state.highest_claim.max(site.claim);
                state.takeover_requests[site_index] =
                    (role == Role::TakingOver && site.claim.site != site_index).then_some(site.claim.number);
                state.unwritten_failover = None;
            }
            (Action::Request, Role::Standby) => site.role = Role::TakingOver,
            (Action::Cancel, Role::TakingOver) => site.role = Role::Standby,
            (Action::Cancel, Role::HandingOver) => site.cancel_handover(site_index),
            (Action::HandOver, Role::HandingOver) if !site.is_vm_running || self.omits(ClaimRule::StopBeforeBackup) => {
                let claim = Claim { number: next_number, is_handover: true, site: 1 - site_index };
                state.current_backup_mask |= u8::from(site.has_latest_data) << next_number;
                match self.omits(ClaimRule::DemoteBeforeWriting) {
                    true => state.highest_claim = state.highest_claim.max(claim),
                    false => (site.role, site.claim) = (Role::Standby, claim),
                }
            }
            (Action::TakeOver, Role::TakingOver) if site.has_handover(site_index) => {
                if !self.omits(ClaimRule::ApplyLastBackup) {
                    site.has_latest_data = state.current_backup_mask & 1 << site.claim.number != 0;
                }
                site.role = Role::Primary;
            }
            (Action::ForceFailover, Role::Standby | Role::TakingOver) if other_site.is_off => {
                let winning_number = next_number.max(other_site.claim.number.max(state.highest_claim.number) + 2);
                let number = if self.omits(ClaimRule::UnplannedClaimWins) { next_number } else { winning_number };
                let claim = Claim { number, is_handover: false, site: site_index };
                *site = Site { role: Role::Primary, claim, has_read_since_boot: true, has_latest_data: true, ..*site };
                (other_site.has_latest_data, state.current_backup_mask, state.unwritten_failover) =
                    (false, 0, Some(site_index));
            }
            _ => return None,
        }
        (state != *before).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Claims>> {
        vec![
            Property::<Claims>::always("one site runs the VM", |_, state| {
                !state.sites.iter().all(|site| site.is_vm_running)
            }),
            Property::<Claims>::always("no write is lost", |_, state| {
                state.sites.iter().all(|site| site.has_latest_data || !site.is_vm_running)
            }),
            Property::<Claims>::sometimes("the VM fails back", |_, state| {
                state.sites[0].is_vm_running && state.sites[0].has_handover(0)
            }),
        ]
    }

    fn within_boundary(&self, state: &ClaimsState) -> bool {
        state.sites.iter().all(|site| site.claim.number <= MAX_CLAIM_NUMBER)
    }
}
