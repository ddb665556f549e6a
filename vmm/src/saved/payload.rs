//! The versioned state of one component of a guest.
//!
//! Each component has an independent version. States are JSON: an added field has a default, and an older VMM rejects
//! by version what it cannot read.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The component that a state belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PayloadKind {
    /// One vCPU; the instance is its index.
    Vcpu,
    /// KVM's two PICs and the I/O APIC.
    Irqchip,
    /// KVM's PIT.
    Pit,
    /// The guest's paravirtual clock.
    Clock,
    PowerManagement,
    RealTimeClock,
    Serial,
    ResetPort,
    PanicPort,
    /// The VM generation ID.
    Generation,
    /// Everything on the PCI bus. Each function's state is versioned separately.
    Pci,
    /// The fw_cfg read position. Absent from the stream and the header of guests without firmware, so that older VMMs
    /// accept them.
    FwCfg,
    /// The UEFI variable store. Optional, like `FwCfg`.
    Variables,
    /// Display, keyboard and mouse. Optional, like `FwCfg`.
    Graphics,
    Tpm,
    /// System management mode, including SMRAM. Optional, like `FwCfg`.
    Smm,
}

impl PayloadKind {
    pub const ALL: [Self; 16] = [
        Self::Vcpu,
        Self::Irqchip,
        Self::Pit,
        Self::Clock,
        Self::PowerManagement,
        Self::RealTimeClock,
        Self::Serial,
        Self::ResetPort,
        Self::PanicPort,
        Self::Generation,
        Self::Pci,
        Self::FwCfg,
        Self::Variables,
        Self::Graphics,
        Self::Tpm,
        Self::Smm,
    ];

    /// The version that this VMM writes, and so far the only one that it reads.
    pub fn version(self) -> u32 {
        1
    }

    /// The versions of the kinds selected by `has`, as listed in the header.
    pub fn versions(is_included: impl Fn(Self) -> bool) -> BTreeMap<PayloadKind, u32> {
        Self::ALL.into_iter().filter(|kind| is_included(*kind)).map(|kind| (kind, kind.version())).collect()
    }
}

impl fmt::Display for PayloadKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Vcpu => "vCPU",
            Self::Irqchip => "interrupt controllers",
            Self::Pit => "timer chip",
            Self::Clock => "clock",
            Self::PowerManagement => "power management",
            Self::RealTimeClock => "CMOS clock",
            Self::Serial => "serial port",
            Self::ResetPort => "reset port",
            Self::PanicPort => "panic port",
            Self::Generation => "VM generation",
            Self::Pci => "PCI bus",
            Self::FwCfg => "fw_cfg device",
            Self::Variables => "UEFI variables",
            Self::Graphics => "display and keyboard",
            Self::Tpm => "TPM",
            Self::Smm => "system management mode",
        })
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Payload {
    pub kind: PayloadKind,
    pub instance: u32,
    pub version: u32,
    pub data: serde_json::Value,
}

#[derive(Debug, thiserror::Error)]
pub enum PayloadError {
    #[error("cannot serialize the state of the {kind}")]
    Encode {
        kind: PayloadKind,
        #[source]
        source: serde_json::Error,
    },
    #[error("cannot parse the saved state of the {kind} (number {instance})")]
    Decode {
        kind: PayloadKind,
        instance: u32,
        #[source]
        source: serde_json::Error,
    },
    #[error("the saved state of the {kind} has version {found}; this VMM reads version {supported}")]
    Version { kind: PayloadKind, found: u32, supported: u32 },
    #[error("the saved guest has no state of the {kind} (number {instance})")]
    Missing { kind: PayloadKind, instance: u32 },
    #[error("the saved guest has two states of the {kind} (number {instance})")]
    Duplicate { kind: PayloadKind, instance: u32 },
    #[error("the saved guest has a state of the {kind} (number {instance}), but this machine has no such device")]
    Unexpected { kind: PayloadKind, instance: u32 },
}

impl Payload {
    pub fn new(kind: PayloadKind, instance: u32, state: &impl Serialize) -> Result<Self, PayloadError> {
        let data = serde_json::to_value(state).map_err(|source| PayloadError::Encode { kind, source })?;
        Ok(Self { kind, instance, version: kind.version(), data })
    }

    fn decode<T: DeserializeOwned>(self) -> Result<T, PayloadError> {
        let Self { kind, instance, version, data } = self;
        if version != kind.version() {
            return Err(PayloadError::Version { kind, found: version, supported: kind.version() });
        }
        serde_json::from_value(data).map_err(|source| PayloadError::Decode { kind, instance, source })
    }
}

/// All payloads of a guest, each to be taken once.
#[derive(Debug, Default)]
pub struct Payloads(BTreeMap<(PayloadKind, u32), Payload>);

impl Payloads {
    pub fn add(&mut self, payload: Payload) -> Result<(), PayloadError> {
        let (kind, instance) = (payload.kind, payload.instance);
        match self.0.insert((kind, instance), payload) {
            None => Ok(()),
            Some(_) => Err(PayloadError::Duplicate { kind, instance }),
        }
    }

    pub fn take<T: DeserializeOwned>(&mut self, kind: PayloadKind, instance: u32) -> Result<T, PayloadError> {
        self.0.remove(&(kind, instance)).ok_or(PayloadError::Missing { kind, instance })?.decode()
    }

    /// Fails if any payload was not taken.
    pub fn finish(self) -> Result<(), PayloadError> {
        match self.0.into_keys().next() {
            None => Ok(()),
            Some((kind, instance)) => Err(PayloadError::Unexpected { kind, instance }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_is_taken_once_and_none_is_left_over() {
        let mut payloads = Payloads::default();
        payloads.add(Payload::new(PayloadKind::Vcpu, 1, &7u32).unwrap()).unwrap();
        payloads.add(Payload::new(PayloadKind::Pit, 0, &8u32).unwrap()).unwrap();
        let again = payloads.add(Payload::new(PayloadKind::Pit, 0, &9u32).unwrap());
        assert!(matches!(again, Err(PayloadError::Duplicate { kind: PayloadKind::Pit, instance: 0 })));
        assert_eq!(payloads.take::<u32>(PayloadKind::Vcpu, 1).unwrap(), 7);
        let missing = payloads.take::<u32>(PayloadKind::Vcpu, 1);
        assert!(matches!(missing, Err(PayloadError::Missing { kind: PayloadKind::Vcpu, instance: 1 })));
        let surplus = payloads.finish();
        assert!(matches!(surplus, Err(PayloadError::Unexpected { kind: PayloadKind::Pit, instance: 0 })));
    }

    #[test]
    fn wrong_version_or_format_is_rejected() {
        let mut payloads = Payloads::default();
        let mut newer = Payload::new(PayloadKind::Clock, 0, &1u32).unwrap();
        newer.version = 2;
        payloads.add(newer).unwrap();
        payloads.add(Payload::new(PayloadKind::Pit, 0, &"text").unwrap()).unwrap();
        let result = payloads.take::<u32>(PayloadKind::Clock, 0);
        assert!(matches!(result, Err(PayloadError::Version { found: 2, supported: 1, .. })));
        let result = payloads.take::<u32>(PayloadKind::Pit, 0);
        assert!(matches!(result, Err(PayloadError::Decode { kind: PayloadKind::Pit, .. })));
        payloads.finish().unwrap();
    }
}
