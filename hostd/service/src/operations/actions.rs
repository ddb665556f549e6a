//! The actions that a caller can currently perform on a VM or host. Each command is decided on this host's state but
//! not proposed.

use hostd_api::Problem;
use hostd_api::action::{ActionAvailability, HostActions, VmActions};
use hostd_api::problem::Code;
use statemachine::command::{Actor, Command, Request, VmChange, VmSpecChange};
use statemachine::fold::Decision;
use statemachine::state::{Permission, Scope, StopMode};
use statemachine::{Fold, HostId, VmId};

use super::built_in_domain::target_without_domain;
use crate::auth::{Caller, Right};

/// The caller, state and time for which actions are evaluated.
pub struct AvailableActions<'a> {
    pub fold: &'a Fold,
    pub actor: Actor,
    pub origin: HostId,
    pub now_ms: u64,
}

impl AvailableActions<'_> {
    pub fn for_vm(&self, vm: VmId) -> VmActions {
        let change = |spec| Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } };
        VmActions {
            start: self.availability(Command::VmStart { vm, host: None }),
            shut_down: self.availability(Command::VmStop { vm, mode: StopMode::Shutdown }),
            power_off: self.availability(Command::VmStop { vm, mode: StopMode::PowerOff }),
            reset: self.availability(Command::VmReset { vm }),
            pause: self.availability(Command::VmPause { vm, paused: true }),
            resume: self.availability(Command::VmPause { vm, paused: false }),
            suspend: self.availability(Command::VmSuspend { vm }),
            migrate: match self.availability(Command::VmMigrate { vm, host: None }) {
                ActionAvailability::Refused(why) if target_without_domain(self.fold, vm, None, &why).is_some() => {
                    ActionAvailability::Possible
                }
                other => other,
            },
            cancel_migration: self.availability(Command::VmCancelMigration { vm }),
            delete: self.availability(Command::VmDelete { vm }),
            console: self.console_availability(vm),
            change: self.permission_for(change(VmSpecChange::default())),
            plug: self.permission_for(change(VmSpecChange { disks: Some(Vec::new()), ..VmSpecChange::default() })),
            reboot: Some(self.availability(statemachine::command::InventoryCommand::VmReboot { vm }.into())),
        }
    }

    pub fn for_host(&self, host: HostId) -> HostActions {
        HostActions {
            maintenance: self.availability(Command::HostMaintenance { host }),
            activate: self.availability(Command::HostActivate { host }),
            call_back: self.availability(Command::HostFailBack { host }),
            confirm_off: self.availability(Command::HostConfirmOff { host }),
            remove: self.availability(Command::HostRemove { host }),
        }
    }

    /// A console is no command. A token needs the same permission as for a reset, and a user may have a custom role.
    fn console_availability(&self, vm: VmId) -> ActionAvailability {
        let Actor::User { token: Some(token), .. } = self.actor else {
            return self.permission_for(Command::VmReset { vm });
        };
        let user = Caller::User { token, scope: Scope::Site, role: None, permissions: &[Permission::VmConsole] };
        match user.with_scope(&self.fold.state, Scope::Vm(vm)).require(Right::Operate) {
            Ok(()) => ActionAvailability::Possible,
            Err(denial) => ActionAvailability::Refused(Box::new(denial.into())),
        }
    }

    /// Whether the caller has the permission for a command, regardless of its outcome.
    fn permission_for(&self, command: Command) -> ActionAvailability {
        match self.availability(command) {
            ActionAvailability::Refused(problem) if problem.is(Code::Forbidden) => ActionAvailability::Refused(problem),
            _ => ActionAvailability::Possible,
        }
    }

    fn availability(&self, command: Command) -> ActionAvailability {
        let request = Request { actor: self.actor.clone(), origin: self.origin, idempotency: None, command };
        match self.fold.decide(&request, self.now_ms) {
            Decision::Batch { .. } => ActionAvailability::Possible,
            Decision::NoChange(_) => ActionAvailability::Pointless,
            Decision::Rejected(rejection) => ActionAvailability::Refused(Box::new(Problem::from(&rejection))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_site::{Site, spec};
    use statemachine::state::{GuestStatus, ReleaseClass};

    fn possibilities(fold: &Fold, origin: HostId) -> AvailableActions<'_> {
        AvailableActions { fold, actor: Actor::Root(origin), origin, now_ms: fold.stamp.at_ms }
    }

    fn why(possibility: &ActionAvailability) -> &str {
        match possibility {
            ActionAvailability::Refused(problem) => &problem.detail,
            other => panic!("not rejected: {other:?}"),
        }
    }

    #[test]
    fn vm_actions_follow_its_status() {
        let site = Site::with_hosts(2);
        let vm = site.define("web", spec(ReleaseClass::Operator));
        let fold = site.current_fold();
        let down = possibilities(&fold, site.hosts[0]).for_vm(vm);
        assert_eq!((&down.start, &down.delete), (&ActionAvailability::Possible, &ActionAvailability::Possible));
        assert_eq!(down.shut_down, ActionAvailability::Pointless);
        assert!(why(&down.pause).contains("only a running VM"), "{}", why(&down.pause));

        site.start(vm, site.hosts[0]);
        site.report_status(vm, site.hosts[0], GuestStatus::Up);
        let fold = site.current_fold();
        let up = possibilities(&fold, site.hosts[0]).for_vm(vm);
        assert_eq!(up.start, ActionAvailability::Pointless);
        for possibility in [&up.shut_down, &up.power_off, &up.reset, &up.pause, &up.suspend, &up.migrate] {
            assert_eq!(possibility, &ActionAvailability::Possible);
        }
        assert!(why(&up.delete).contains("stop it first"));
    }

    #[test]
    fn an_active_host_can_be_evacuated_but_not_deleted() {
        let site = Site::with_hosts(2);
        let host = site.hosts[1];
        let fold = site.current_fold();
        let actions = possibilities(&fold, host).for_host(host);
        assert_eq!(
            (actions.maintenance, actions.activate),
            (ActionAvailability::Possible, ActionAvailability::Pointless)
        );
        assert!(why(&actions.remove).contains("maintenance") && !why(&actions.confirm_off).is_empty());
        site.run_as_root(Command::HostMaintenance { host });
        let fold = site.current_fold();
        let actions = possibilities(&fold, host).for_host(host);
        assert_eq!(
            (actions.maintenance, actions.activate),
            (ActionAvailability::Pointless, ActionAvailability::Possible)
        );
    }
}
