//! The roles that a tenant needs to connect a NIC, and to set or remove its filters and limits.

use crate::ids::ClusterId;
use crate::network::ProfileOptions;
use crate::project::{OwnedObject, ProjectId};
use crate::reasons;
use crate::state::{NetworkKey, Nic, Roles, Scope, State, UserRole};

use super::isolation::CheckResult;

const NO_RATE_LIMITS: [u32; 2] = [0, 0];

/// For the NICs of a VM in an isolated project.
pub(super) struct NicRules<'a> {
    pub(super) state: &'a State,
    pub(super) roles: &'a Roles,
    pub(super) project: ProjectId,
}

impl NicRules<'_> {
    pub(super) fn check_nic_changes(&self, before: &[Nic], after: &[Nic]) -> CheckResult {
        after
            .iter()
            .try_for_each(|nic| self.check_nic_additions(before.iter().find(|old| is_same_port(old, nic)), nic))?;
        self.check_restrictions_kept(before, after)
    }

    /// Removing a restricted NIC, or adding an unrestricted one beside it, has the effect of lifting the restriction.
    pub(super) fn check_restrictions_kept(&self, before: &[Nic], after: &[Nic]) -> CheckResult {
        for old in before.iter().filter(|old| self.is_restricted(old)) {
            let is_new = |nic: &Nic| nic.network == old.network && !before.iter().any(|it| is_same_port(it, nic));
            let mut successors = after.iter().filter(|nic| is_same_port(old, nic) || is_new(nic));
            if !after.iter().any(|nic| is_same_port(old, nic)) || successors.any(|nic| self.is_looser(old, nic)) {
                self.require_role(UserRole::Admin, old).map_err(|_| reasons::nic_restricted(&old.id))?;
            }
        }
        Ok(())
    }

    /// On a physical network, a chosen address can take the traffic of a router or any other machine.
    pub(super) fn check_custom_macs<'n>(
        &self,
        cluster: ClusterId,
        mut nics: impl Iterator<Item = &'n Nic>,
    ) -> CheckResult {
        let is_in_pool = |mac| self.state.mac_pools.get(&cluster).is_some_and(|pool| pool.contains(mac));
        nics.try_for_each(|nic| match nic.mac {
            Some(mac) if self.state.is_on_physical_network(nic) && !is_in_pool(mac) => {
                self.require_role(UserRole::Admin, nic).map_err(|_| reasons::mac_outside_pool(&mac))
            }
            _ => Ok(()),
        })
    }

    fn check_nic_additions(&self, before: Option<&Nic>, nic: &Nic) -> CheckResult {
        let default_nic = Nic::default();
        let (old, required_group) = (before.unwrap_or(&default_nic), self.state.required_groups.get(&nic.network));
        let added_groups: Vec<_> =
            nic.security_groups.difference(&old.security_groups).filter(|it| Some(*it) != required_group).collect();
        let added_shared_groups: Vec<_> = added_groups.iter().copied().filter(|name| !self.owns_group(name)).collect();
        let is_site_group = |name: &String| {
            self.state.security_groups.contains(name) && !self.state.owners.contains(&OwnedObject::security_group(name))
        };
        let is_explicit_project = self.state.projects.contains(&self.project);
        if let Some(name) = added_shared_groups.iter().find(|name| is_explicit_project && !is_site_group(name)) {
            return Err(reasons::group_unavailable(name));
        }
        // A profile can lift the MAC filter, and a mirror sees the frames of others. Rules admit a group's members, and
        // the rules of any further group open what the required one blocks.
        let widens_access = nic.profile_name() != old.profile_name()
            || nic.mirror && !old.mirror
            || !added_shared_groups.is_empty()
            || required_group.is_some() && !added_groups.is_empty();
        // The admins of an isolated cluster could set limits before projects existed.
        let sets_limit = is_explicit_project
            && rate_limits_kbps(nic) != rate_limits_kbps(old)
            && rate_limits_kbps(nic) != NO_RATE_LIMITS;
        if widens_access || sets_limit {
            self.require_role(UserRole::Admin, nic)?;
        } else if before.is_none() && !(is_explicit_project && nic.is_on_network()) {
            self.require_role(UserRole::Operator, nic)?;
        }
        if before.is_none() && is_explicit_project && !self.state.project_may_use_network(self.project, &nic.network) {
            return Err(reasons::network_unavailable(&nic.network));
        }
        if added_shared_groups.is_empty() {
            return Ok(());
        }
        let visible = self.roles.visible_groups(self.state);
        added_shared_groups
            .into_iter()
            .find(|name| !visible.contains(*name))
            .map_or(Ok(()), |name| Err(reasons::group_unavailable(name)))
    }

    fn owns_group(&self, name: &str) -> bool {
        self.state.owner_of(&OwnedObject::security_group(name)) == Some(self.project)
    }

    /// The required group does not count, because every NIC on the network gets it.
    fn has_site_filter(&self, nic: &Nic) -> bool {
        let required = self.state.required_groups.get(&nic.network);
        nic.security_groups.iter().any(|name| Some(name) != required && !self.owns_group(name))
    }

    /// The groups with which deny rules narrow the required group. Joining them needs the role admin on the network, so
    /// leaving them does too.
    fn denying_groups<'n>(&self, nic: &'n Nic) -> Vec<&'n String> {
        let Some(required) = self.state.required_groups.get(&nic.network) else { return Vec::new() };
        nic.security_groups.iter().filter(|name| *name != required && self.state.is_restrictive_group(name)).collect()
    }

    /// Whether the NIC's profile has an option that `other` lacks.
    fn is_stricter(&self, nic: &Nic, other: ProfileOptions) -> bool {
        let options = self.state.profile_options_of(nic);
        options.address_filter && !other.address_filter || options.isolated && !other.isolated
    }

    fn is_restricted(&self, nic: &Nic) -> bool {
        self.is_stricter(nic, self.state.options_of_profile(&nic.network, Nic::DEFAULT_PROFILE))
            || rate_limits_kbps(nic) != NO_RATE_LIMITS
            || self.has_site_filter(nic)
            || !self.denying_groups(nic).is_empty()
    }

    fn is_looser(&self, old: &Nic, new: &Nic) -> bool {
        let raises_rate = rate_limits_kbps(old)
            .into_iter()
            .zip(rate_limits_kbps(new))
            .any(|(old, new)| old != 0 && !(1..=old).contains(&new));
        let lifts_deny = self.denying_groups(old).into_iter().any(|name| !new.security_groups.contains(name));
        raises_rate
            || lifts_deny
            || self.is_stricter(old, self.state.profile_options_of(new))
            || self.has_site_filter(old) && new.security_groups != old.security_groups
    }

    pub(super) fn require_role(&self, needed: UserRole, nic: &Nic) -> CheckResult {
        if !nic.is_on_network() {
            return Err(reasons::ISOLATION_HOST_BRIDGE.to_owned());
        }
        match self.roles.role_on(self.state, Scope::Network(NetworkKey::from_name(&nic.network))) >= Some(needed) {
            true => Ok(()),
            false => Err(reasons::isolation_role_required(&needed, &reasons::SCOPE_NIC_NETWORK)),
        }
    }
}

fn is_same_port(old: &Nic, new: &Nic) -> bool {
    (&old.id, &old.bridge, &old.network) == (&new.id, &new.bridge, &new.network)
}

/// Zero is unlimited.
fn rate_limits_kbps(nic: &Nic) -> [u32; 2] {
    [nic.rate_in_kbps, nic.rate_out_kbps]
}
