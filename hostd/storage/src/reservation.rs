//! The persistent reservation of a block domain: registers this host's key on every path, and evicts other hosts
//! (docs/design/permits.md, *Eviction from storage*). The caller holds the grants that the log requires.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use statemachine::storage::reservation::is_host_key;

use crate::error::reject;
use crate::medium::Medium;
use crate::scsi::ScsiPath;
use crate::scsi::reservation::{
    APTPL, ScsiError, ScsiResult, ServiceAction, WRITE_EXCLUSIVE_ALL_REGISTRANTS as TYPE, read_keys, read_reservation,
    report_capabilities, reserve_out,
};
use crate::system::{BlockDevice, System};
use crate::{Error, Result};

struct LunPaths {
    name: String,
    /// Only those that are online. A command on another would block until it is back.
    paths: Vec<Box<dyn ScsiPath>>,
    /// The volumes that are mapped on the LUN.
    volumes: Vec<BlockDevice>,
}

pub struct DomainLuns(Vec<LunPaths>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReservationState {
    /// Every working path to every LUN has the key.
    pub is_registered: bool,
    /// Every LUN rejects the writes of unregistered paths.
    pub is_reserved: bool,
    /// A reserved LUN lacks the key, and a write to one of its volumes is pending. It may be that of a killed guest,
    /// which a registration would let through.
    pub has_rejected_write: bool,
}

/// Whether the array has ended the commands that it had accepted from an evicted host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AbortStatus {
    /// An earlier preempt has removed the key, which an array may do before it aborts the commands.
    Unknown,
    Complete,
}

impl LunPaths {
    fn error(&self, operation: &str, error: &ScsiError) -> Error {
        Error::Rejected(format!("cannot {operation} LUN {}: {error}", self.name))
    }

    /// The result of the first path on which the command succeeds.
    fn on_any_path<T>(&self, command: impl Fn(&dyn ScsiPath) -> ScsiResult<T>) -> ScsiResult<T> {
        let mut result = Err(ScsiError::Transport(std::io::Error::other("all paths are down")));
        for path in &self.paths {
            result = command(path.as_ref());
            if result.is_ok() {
                break;
            }
        }
        result
    }

    fn keys(&self) -> Result<Vec<u64>> {
        self.on_any_path(read_keys).map_err(|error| self.error("read the keys of", &error))
    }

    fn is_reserved(&self) -> Result<bool> {
        match self.on_any_path(read_reservation).map_err(|error| self.error("read the reservation of", &error))? {
            Some(other) if other.kind != TYPE => reject(format!(
                "LUN {} has a reservation of type {} by key {:#x}; remove it with `sg_persist`",
                self.name, other.kind, other.key
            )),
            reservation => Ok(reservation.is_some()),
        }
    }

    fn inspect(&self, key: u64) -> Result<ReservationState> {
        let (registration_count, is_reserved) =
            (self.keys()?.iter().filter(|it| **it == key).count(), self.is_reserved()?);
        // The entries may be those of sessions that have ended. Reserving again changes nothing, and tests the nexus.
        // Linux's target rejects an unregistered session with a check condition if the host has a registered one.
        let is_rejected = |path: &dyn ScsiPath| {
            reserve_out(path, ServiceAction::Reserve, TYPE, (key, 0), 0).is_err_and(|error| !error.is_path_failure())
        };
        let is_registered = match is_reserved {
            true => registration_count > 0 && !self.paths.iter().any(|path| is_rejected(path.as_ref())),
            false => registration_count >= self.paths.len(),
        };
        let is_writing =
            |volume: &BlockDevice| volume.attribute("inflight").split_whitespace().nth(1).is_some_and(|it| it != "0");
        let has_rejected_write = is_reserved && registration_count == 0 && self.volumes.iter().any(is_writing);
        Ok(ReservationState { is_registered, is_reserved, has_rejected_write })
    }

    fn register(&self, key: u64) -> Result {
        let action = ServiceAction::RegisterAndIgnoreExistingKey;
        let results: Vec<_> =
            self.paths.iter().map(|path| reserve_out(path.as_ref(), action, 0, (0, key), APTPL)).collect();
        // A path that has just failed gets the key when it is back.
        let is_tolerated = |error: &ScsiError| error.is_path_failure() && results.iter().any(ScsiResult::is_ok);
        let mut errors =
            self.paths.iter().zip(&results).filter_map(|(path, result)| Some((path, result.as_ref().err()?)));
        match errors.find(|(_, error)| !is_tolerated(error)) {
            Some((path, error)) => Err(self.error(&format!("register path {} of", path.name()), error)),
            None if results.is_empty() => reject(format!("all paths to LUN {} are down", self.name)),
            None => Ok(()),
        }
    }

    fn preempt_other_keys(&self, own_key: u64, allowed_keys: &BTreeSet<u64>) -> Result<AbortStatus> {
        let keys_to_evict = || {
            Ok::<_, Error>(self.keys()?.into_iter().filter(|key| !allowed_keys.contains(key)).collect::<BTreeSet<_>>())
        };
        let keys = keys_to_evict()?;
        let mut aborts = if keys.is_empty() { AbortStatus::Unknown } else { AbortStatus::Complete };
        for key in keys {
            match self.on_any_path(|path| reserve_out(path, ServiceAction::PreemptAndAbort, TYPE, (own_key, key), 0)) {
                Ok(()) => {}
                // Another host may have preempted the key. The check below decides.
                Err(ScsiError::Conflict) => aborts = AbortStatus::Unknown,
                Err(error) => return Err(self.error(&format!("preempt key {key:#x} on"), &error)),
            }
        }
        match keys_to_evict()?.first() {
            Some(key) => {
                reject(format!("LUN {} still has key {key:#x}, because this host is not registered", self.name))
            }
            None if self.is_reserved()? => Ok(aborts),
            None => reject(format!("LUN {} has lost its reservation, so any host can write to it", self.name)),
        }
    }

    fn host_key(&self) -> Result<Option<u64>> {
        match self.on_any_path(read_keys) {
            Ok(keys) => Ok(keys.into_iter().find(|key| is_host_key(*key))),
            Err(error) if error.is_unsupported() => Ok(None),
            Err(error) => Err(self.error("read the keys of", &error)),
        }
    }
}

impl DomainLuns {
    /// Reads only sysfs.
    pub fn from_medium(medium: &Medium) -> Result<DomainLuns> {
        let Medium::Devices(nodes) = medium else { return Ok(DomainLuns(Vec::new())) };
        let lun = |node: &std::path::PathBuf| {
            let name = node.display().to_string();
            let Some(device) = System::host().device_at(node) else { return reject(format!("LUN {name} is gone")) };
            let online = device.paths().into_iter().filter(BlockDevice::is_online);
            let paths = online.map(|path| Box::new(path) as Box<dyn ScsiPath>).collect();
            Ok(LunPaths { name, paths, volumes: device.holders() })
        };
        nodes.iter().map(lun).collect::<Result<_>>().map(DomainLuns)
    }

    pub fn path_names(&self) -> Vec<String> {
        self.0.iter().flat_map(|lun| &lun.paths).map(|path| path.name()).collect()
    }

    /// Fails unless an eviction would last.
    pub fn check_support(&self) -> Result {
        self.0.iter().try_for_each(|lun| {
            let limitation = match lun.on_any_path(report_capabilities) {
                Ok(it) if !it.persists_through_power_loss => {
                    "loses its reservations when the array restarts (no APTPL)"
                }
                Ok(it) if !it.may_have_all_registrants_type => "lacks the type Write Exclusive, All Registrants",
                Ok(_) => return Ok(()),
                Err(error) if error.is_unsupported() => "does not support SCSI-3 persistent reservations",
                Err(error) => return Err(lun.error("read the capabilities of", &error)),
            };
            reject(format!("LUN {} {limitation}", lun.name))
        })
    }

    pub fn inspect(&self, key: u64) -> Result<ReservationState> {
        let lun_states = self.0.iter().map(|lun| lun.inspect(key)).collect::<Result<Vec<_>>>()?;
        Ok(ReservationState {
            is_registered: lun_states.iter().all(|it| it.is_registered),
            is_reserved: lun_states.iter().all(|it| it.is_reserved),
            has_rejected_write: lun_states.iter().any(|it| it.has_rejected_write),
        })
    }

    fn register(&self, key: u64) -> Result {
        self.0.iter().try_for_each(|lun| lun.register(key))
    }

    /// Needs a grant. Returns whether the LUNs are reserved.
    pub fn register_and_verify(&self, key: u64) -> Result<bool> {
        self.register(key)?;
        match self.inspect(key)? {
            state if state.is_registered => Ok(state.is_reserved),
            _ => reject("the array accepts the registration, but does not have it for every path"),
        }
    }

    pub fn reserve(&self, key: u64) -> Result {
        self.0.iter().try_for_each(|lun| {
            let reserved = lun.on_any_path(|path| reserve_out(path, ServiceAction::Reserve, TYPE, (key, 0), 0));
            reserved.map_err(|error| lun.error("reserve", &error))
        })
    }

    /// Succeeds once only paths with the keys in `kept` can write. Unknown keys are preempted too, because a path of
    /// the evicted host may still have one from an earlier setting or membership.
    pub fn preempt_other_keys(&self, own_key: u64, allowed_keys: &BTreeSet<u64>) -> Result<AbortStatus> {
        self.0.iter().try_fold(AbortStatus::Complete, |aborts, lun| {
            Ok(aborts.min(lun.preempt_other_keys(own_key, allowed_keys)?))
        })
    }

    /// Whether a host of any site is registered.
    pub fn has_host_keys(&self) -> Result<bool> {
        self.0.iter().try_fold(false, |has_key, lun| Ok(has_key || lun.host_key()?.is_some()))
    }

    /// Removes all keys and the reservation from the LUNs on which a host of any site is registered. Needs a grant,
    /// unless the domain is being imported.
    pub fn clear(&self) -> Result {
        self.0.iter().try_for_each(|lun| {
            let Some(key) = lun.host_key()? else { return Ok(()) };
            let cleared = lun.on_any_path(|path| {
                reserve_out(path, ServiceAction::RegisterAndIgnoreExistingKey, 0, (0, key), APTPL)?;
                reserve_out(path, ServiceAction::Clear, 0, (key, 0), 0)
            });
            cleared.map_err(|error| lun.error("clear the reservation of", &error))
        })
    }
}
