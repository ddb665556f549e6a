//! System management interrupts (SMI), through which the guest OS calls privileged firmware code. If SMI_EN allows it,
//! a write to port 0xB2 puts all vCPUs into system management mode. Firmware enables and locks SMI_EN, and negotiates
//! broadcast SMIs through fw_cfg. The registers follow Intel's ICH9, and the files follow QEMU's
//! `docs/specs/fw_cfg.rst`.

use std::io;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

use super::fw_cfg::FwCfg;
use crate::bus::{PioDevice, read_registers};
use crate::sync::locked;

/// The command port, which raises the SMI, followed by a data port.
pub const PORT: u16 = 0xb2;
pub const PORTS: u64 = 2;
/// Offset of SMI_EN in the power management block.
pub const ENABLE: u16 = 0x30;
pub const ENABLE_PORTS: u64 = 4;

const GLOBAL_ENABLE: u32 = 1;
const APMC_ENABLE: u32 = 1 << 5;

/// Feature bit: an SMI is broadcast to all vCPUs with an enabled local APIC, so that none can modify data while
/// firmware reads it. This VMM always broadcasts.
const FEATURE_BROADCAST_SMI: u64 = 1;

/// Raises an SMI on all vCPUs. Must not block.
pub trait SmiSink: Send + Sync {
    fn interrupt(&self) -> io::Result<()>;
}

/// Saved state of [`Smi`]. The lock bit is saved with the LPC bridge.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedSmi {
    enable: u32,
    ports: [u8; PORTS as usize],
    #[serde(rename = "asked_for")]
    requested_features: u64,
}

pub struct Smi {
    state: SavedSmi,
    is_locked: bool,
    /// A failure was already logged. It is logged only once, because the guest can repeat it indefinitely.
    has_failed: bool,
    sink: Arc<dyn SmiSink>,
}

impl Smi {
    pub fn new(sink: Arc<dyn SmiSink>) -> Self {
        Self { state: SavedSmi::default(), is_locked: false, has_failed: false, sink }
    }

    pub fn set_locked(&mut self, is_locked: bool) {
        self.is_locked = is_locked;
    }

    pub fn save(&self) -> SavedSmi {
        self.state
    }

    pub fn restore(&mut self, saved: SavedSmi) {
        self.state = SavedSmi { enable: saved.enable & (GLOBAL_ENABLE | APMC_ENABLE), ..saved };
    }

    fn write_enable(&mut self, value: u32) {
        let locked_bits = if self.is_locked { GLOBAL_ENABLE } else { 0 };
        self.state.enable = (self.state.enable & locked_bits) | (value & (GLOBAL_ENABLE | APMC_ENABLE) & !locked_bits);
    }

    fn raise_if_enabled(&mut self) {
        if self.state.enable != GLOBAL_ENABLE | APMC_ENABLE {
            return;
        }
        if let Err(error) = self.sink.interrupt()
            && !std::mem::replace(&mut self.has_failed, true)
        {
            tracing::error!(%error, "cannot raise an SMI; the guest cannot change its UEFI variables");
        }
    }
}

/// Ports 0xB2 and 0xB3.
pub struct CommandPorts(pub Arc<Mutex<Smi>>);

impl PioDevice for CommandPorts {
    fn read(&mut self, port_offset: u16, data: &mut [u8]) {
        read_registers(&locked(&self.0).state.ports, port_offset.into(), data);
    }

    fn write(&mut self, port_offset: u16, data: &[u8]) {
        let mut smi = locked(&self.0);
        for (port, value) in smi.state.ports.iter_mut().skip(port_offset.into()).zip(data) {
            *port = *value;
        }
        if port_offset == 0 {
            smi.raise_if_enabled();
        }
    }
}

/// SMI_EN.
pub struct EnablePorts(pub Arc<Mutex<Smi>>);

impl PioDevice for EnablePorts {
    fn read(&mut self, port_offset: u16, data: &mut [u8]) {
        read_registers(&locked(&self.0).state.enable.to_le_bytes(), port_offset.into(), data);
    }

    fn write(&mut self, port_offset: u16, data: &[u8]) {
        let mut smi = locked(&self.0);
        let mut enable = smi.state.enable.to_le_bytes();
        for (byte, value) in enable.iter_mut().skip(port_offset.into()).zip(data) {
            *byte = *value;
        }
        smi.write_enable(u32::from_le_bytes(enable));
    }
}

/// Adds the fw_cfg files through which firmware negotiates broadcast SMIs.
pub fn add_fw_cfg_files(fw_cfg: &mut FwCfg, smi: &Arc<Mutex<Smi>>) {
    const REQUESTED_FEATURES: &str = "etc/smi/requested-features";
    let state_file = |content: fn(&SavedSmi) -> Vec<u8>| {
        let smi = Arc::clone(smi);
        Box::new(move || content(&locked(&smi).state))
    };
    fw_cfg.add_file("etc/smi/supported-features", Box::new(|| FEATURE_BROADCAST_SMI.to_le_bytes().to_vec()));
    fw_cfg.add_file(REQUESTED_FEATURES, state_file(|state| state.requested_features.to_le_bytes().to_vec()));
    fw_cfg.add_file(
        "etc/smi/features-ok",
        state_file(|state| vec![u8::from(state.requested_features & !FEATURE_BROADCAST_SMI == 0)]),
    );
    let smi = Arc::clone(smi);
    let on_write = move |data: &[u8]| {
        if let Ok(requested) = data.try_into() {
            locked(&smi).state.requested_features = u64::from_le_bytes(requested);
        }
    };
    fw_cfg.make_writable(REQUESTED_FEATURES, Box::new(on_write));
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[derive(Default)]
    struct Counted(AtomicUsize);

    impl SmiSink for Counted {
        fn interrupt(&self) -> io::Result<()> {
            self.0.fetch_add(1, Ordering::SeqCst);
            Ok(())
        }
    }

    struct Machine {
        counted: Arc<Counted>,
        smi: Arc<Mutex<Smi>>,
        command: CommandPorts,
        enable: EnablePorts,
    }

    fn machine() -> Machine {
        let counted = Arc::new(Counted::default());
        let smi = Arc::new(Mutex::new(Smi::new(counted.clone())));
        Machine { counted, command: CommandPorts(smi.clone()), enable: EnablePorts(smi.clone()), smi }
    }

    impl Machine {
        /// Writes a command and returns the number of SMIs raised.
        fn call(&mut self) -> usize {
            let before = self.counted.0.load(Ordering::SeqCst);
            self.command.write(1, &[0x55]);
            self.command.write(0, &[1]);
            self.counted.0.load(Ordering::SeqCst) - before
        }

        fn enabled(&mut self) -> u32 {
            let mut enable = [0; 4];
            self.enable.read(0, &mut enable);
            u32::from_le_bytes(enable)
        }
    }

    #[test]
    fn smi_cannot_be_disabled_once_locked() {
        let mut machine = machine();
        assert_eq!((machine.enabled(), machine.call()), (0, 0));
        machine.enable.write(0, &0x21u32.to_le_bytes());
        assert_eq!(machine.call(), 1);
        let mut data = [0; 2];
        machine.command.read(0, &mut data);
        assert_eq!(data, [1, 0x55]);
        // edk2's `SmmControl2Dxe` tests the lock this way.
        locked(&machine.smi).set_locked(true);
        machine.enable.write(0, &0x20u32.to_le_bytes());
        assert_eq!((machine.enabled(), machine.call()), (0x21, 1));
        machine.enable.write(3, &[0xff, 0xff]);
        assert_eq!(machine.enabled(), 0x21, "other bits are not implemented");
    }

    #[test]
    fn saved_state_is_restored() {
        let mut old = machine();
        old.enable.write(0, &[0x21]);
        old.call();
        let saved = serde_json::to_string(&locked(&old.smi).save()).unwrap();
        let mut new = machine();
        locked(&new.smi).restore(serde_json::from_str(&saved).unwrap());
        assert_eq!(new.call(), 1);
        assert_eq!(locked(&new.smi).save(), locked(&old.smi).save());
    }
}
