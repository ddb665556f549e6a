//! Run once: a boot order, CD-ROM media and an initialization that replace those of the definition until the guest
//! stops.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{FirstBoot, GuestSecret, State, Sysprep, Vm, VmSpec};
use crate::ids::VmId;
use crate::storage::DISK_PREFIX;

/// The settings of one run. They last through guest reboots, migration and suspend. `None`: as in the definition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RunOnce {
    /// The devices that the firmware boots, in order.
    pub boot_order: Option<Vec<String>>,
    /// The images in the CD-ROM drives, from `CD1` on; an empty string for no medium.
    pub cdroms: Option<Vec<String>>,
}

impl RunOnce {
    pub(crate) fn is_empty(&self) -> bool {
        *self == RunOnce::default()
    }

    /// Returns `spec` with these settings. Missing drives are added, and drives beyond the list keep their media.
    pub fn applied_to(&self, spec: &VmSpec) -> VmSpec {
        let mut spec = spec.clone();
        if let Some(boot_order) = &self.boot_order {
            spec.boot_order.clone_from(boot_order);
        }
        if let Some(images) = &self.cdroms {
            spec.cdroms = images.iter().chain(spec.cdroms.iter().skip(images.len())).cloned().collect();
        }
        spec
    }

    /// Returns `defined` without the differences from `running` that run once causes.
    pub fn spec_for_comparison(&self, defined: &VmSpec, running: &VmSpec) -> VmSpec {
        let mut spec = self.applied_to(defined);
        // A hot-unplugged device has left the guest's boot order.
        if self.boot_order.is_some() {
            spec.boot_order.clone_from(&running.boot_order);
        }
        let (first_boot, unattend) = (running.first_boot.clone(), running.unattend.clone());
        FirstBootExtras::from_spec(running).apply_to(&mut spec);
        VmSpec { first_boot, names_cards: running.names_cards, unattend, ..spec }
    }
}

/// The cloud-init settings and the unattend file of one run. `None`: as in the definition. An empty value: none.
///
/// The state has them only in the spec of the running or suspended guest. The VM's entry in `State::run_once`, which
/// may be empty, keeps that spec out of snapshots.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunInitialization {
    pub first_boot: Option<FirstBoot>,
    pub unattend: Option<String>,
    pub dns_search: Option<Vec<String>>,
    pub sysprep: Option<Sysprep>,
    /// In the order of [`VmSpec::SECRET_FIELDS`].
    pub secrets: [Option<GuestSecret>; 3],
}

/// The fields of a spec that complete its cloud-init settings and its unattend file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FirstBootExtras {
    pub dns_search: Vec<String>,
    pub sysprep: Sysprep,
    /// `******` if set, and otherwise empty.
    #[schema(value_type = String)]
    pub password: GuestSecret,
    /// `******` if set, and otherwise empty.
    #[schema(value_type = String)]
    pub product_key: GuestSecret,
    /// `******` if set, and otherwise empty.
    #[schema(value_type = String)]
    pub domain_password: GuestSecret,
}

impl FirstBootExtras {
    pub(crate) fn from_spec(spec: &VmSpec) -> FirstBootExtras {
        let [password, product_key, domain_password] = spec.secrets().map(GuestSecret::clone);
        let (dns_search, sysprep) = (spec.dns_search.clone(), Sysprep::clone(&spec.sysprep));
        FirstBootExtras { dns_search, sysprep, password, product_key, domain_password }
    }

    pub(crate) fn apply_to(self, spec: &mut VmSpec) {
        (spec.dns_search, *spec.sysprep) = (self.dns_search, self.sysprep);
        (spec.password, spec.product_key) = (self.password, self.product_key);
        spec.domain_password = self.domain_password;
    }
}

impl RunInitialization {
    pub fn is_empty(&self) -> bool {
        *self == RunInitialization::default()
    }

    pub(crate) fn apply_to(&self, spec: &mut VmSpec) {
        if let Some(first_boot) = &self.first_boot {
            spec.first_boot = (!first_boot.is_unset()).then(|| first_boot.clone());
        }
        if let Some(unattend) = &self.unattend {
            spec.unattend.clone_from(unattend);
        }
        if let Some(domains) = &self.dns_search {
            spec.dns_search.clone_from(domains);
        }
        if let Some(settings) = &self.sysprep {
            *spec.sysprep = settings.clone();
        }
        for (field, secret) in spec.secrets_mut().into_iter().zip(&self.secrets) {
            if let Some(secret) = secret {
                field.clone_from(secret);
            }
        }
    }
}

impl State {
    /// The VM as the scheduler and the preflight checks must see it for a run with `settings`. The names of existing
    /// ISO disks are resolved to IDs.
    pub fn vm_for_run_once(&self, vm: &Vm, settings: &RunOnce) -> Vm {
        let mut spec = settings.applied_to(&vm.spec);
        for path in &mut spec.cdroms {
            if let Some(disk) = path.strip_prefix(DISK_PREFIX).and_then(|name| self.find_disk(name)) {
                *path = disk.path();
            }
        }
        Vm { spec: Arc::new(spec), ..vm.clone() }
    }

    /// Whether the definition has changed since the guest started. Run-once settings do not count as a change.
    pub fn has_pending_changes(&self, id: VmId, vm: &Vm) -> bool {
        let Some((settings, granted)) = self.run_once.get(&id).zip(vm.granted_spec.as_ref()) else {
            return vm.has_spec_drift();
        };
        Vm { spec: Arc::new(settings.spec_for_comparison(&vm.spec, granted)), ..vm.clone() }.has_spec_drift()
    }

    /// Whether the guest's CD-ROM drives hold run-once media, and so do not follow the definition.
    pub(crate) fn has_run_once_media(&self, vm: VmId) -> bool {
        self.run_once.get(&vm).is_some_and(|settings| settings.cdroms.is_some())
    }
}
