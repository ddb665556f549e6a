//! Message-signaled interrupts (MSI) on KVM. Each vector is an irqfd with one route in the VM's GSI routing table.
//!
//! Delivery is a write to the irqfd from any thread and never touches the table. Only a change of the guest's MSI-X
//! table does, and `KVM_SET_GSI_ROUTING` then requires passing the whole table again.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use kvm_bindings::{
    KVM_IRQ_ROUTING_IRQCHIP, KVM_IRQ_ROUTING_MSI, KVM_IRQCHIP_IOAPIC, KVM_IRQCHIP_PIC_MASTER, KVM_IRQCHIP_PIC_SLAVE,
    KvmIrqRouting, kvm_irq_routing_entry, kvm_irq_routing_irqchip, kvm_irq_routing_msi,
};
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::kvm::{KvmVm, to_io};
use super::layout::IOAPIC_PINS;
use crate::interrupt::{InterruptError, MsiSink, MsiVectors};
use crate::sync::locked;

const PIC_CASCADE_IRQ: u32 = 2;
const TIMER_IOAPIC_PIN: u32 = 2;

/// More than the devices of one guest need, and below KVM's limit of 4096 routes.
const MAX_VECTORS: u32 = 2048;

/// The interrupt routing of one guest.
pub struct KvmMsi {
    shared: Arc<Shared>,
}

struct Shared {
    vm: Arc<KvmVm>,
    table: Mutex<Table>,
}

/// The allocated GSIs, each with its message once the guest has configured it.
#[derive(Default)]
struct Table {
    routes: BTreeMap<u32, Option<Message>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Message {
    address: u64,
    data: u32,
}

impl KvmMsi {
    /// Installs the permanent routes of the legacy interrupt lines.
    pub fn new(vm: Arc<KvmVm>) -> Result<Arc<Self>, InterruptError> {
        let shared = Arc::new(Shared { vm, table: Mutex::default() });
        shared.apply(&shared.table())?;
        Ok(Arc::new(Self { shared }))
    }
}

impl Shared {
    fn table(&self) -> MutexGuard<'_, Table> {
        locked(&self.table)
    }

    fn apply(&self, table: &Table) -> Result<(), InterruptError> {
        let mut entries = legacy_routes();
        entries.extend(table.routes.iter().filter_map(|(gsi, message)| message.map(|m| msi_route(*gsi, m))));
        let routing = KvmIrqRouting::from_entries(&entries)
            .map_err(|_| InterruptError::Routing(io::Error::from_raw_os_error(libc::E2BIG)))?;
        self.vm.fd().set_gsi_routing(&routing).map_err(|e| InterruptError::Routing(to_io(e)))
    }
}

fn irqchip_route(gsi: u32, irqchip: u32, pin: u32) -> kvm_irq_routing_entry {
    let mut entry = kvm_irq_routing_entry { gsi, type_: KVM_IRQ_ROUTING_IRQCHIP, ..Default::default() };
    entry.u.irqchip = kvm_irq_routing_irqchip { irqchip, pin };
    entry
}

fn msi_route(gsi: u32, message: Message) -> kvm_irq_routing_entry {
    let mut entry = kvm_irq_routing_entry { gsi, type_: KVM_IRQ_ROUTING_MSI, ..Default::default() };
    entry.u.msi = kvm_irq_routing_msi {
        address_lo: message.address as u32,
        address_hi: (message.address >> 32) as u32,
        data: message.data,
        ..Default::default()
    };
    entry
}

/// Standard PC routing: two cascaded PICs, and an I/O APIC with the timer on pin 2, as declared in the MADT.
fn legacy_routes() -> Vec<kvm_irq_routing_entry> {
    let mut routes = Vec::new();
    for gsi in (0..16).filter(|gsi| *gsi != PIC_CASCADE_IRQ) {
        let chip = if gsi < 8 { KVM_IRQCHIP_PIC_MASTER } else { KVM_IRQCHIP_PIC_SLAVE };
        routes.push(irqchip_route(gsi, chip, gsi % 8));
    }
    for gsi in (0..IOAPIC_PINS).filter(|gsi| *gsi != PIC_CASCADE_IRQ) {
        let pin = if gsi == 0 { TIMER_IOAPIC_PIN } else { gsi };
        routes.push(irqchip_route(gsi, KVM_IRQCHIP_IOAPIC, pin));
    }
    routes
}

impl MsiSink for KvmMsi {
    fn allocate(&self, vectors: u16) -> Result<Arc<dyn MsiVectors>, InterruptError> {
        let mut table = self.shared.table();
        let free_gsis: Vec<u32> = (IOAPIC_PINS..IOAPIC_PINS + MAX_VECTORS)
            .filter(|gsi| !table.routes.contains_key(gsi))
            .take(usize::from(vectors))
            .collect();
        if free_gsis.len() < usize::from(vectors) {
            return Err(InterruptError::NoVectors {
                requested: vectors,
                used: table.routes.len(),
                limit: MAX_VECTORS as usize,
            });
        }
        let mut allocated = Vec::with_capacity(free_gsis.len());
        for gsi in free_gsis {
            allocated.push(Vector {
                gsi,
                fd: EventFd::new(EFD_NONBLOCK).map_err(InterruptError::EventFd)?,
                connected: Mutex::new(false),
            });
        }
        for vector in &allocated {
            table.routes.insert(vector.gsi, None);
        }
        Ok(Arc::new(KvmVectors { shared: Arc::clone(&self.shared), vectors: allocated }))
    }
}

struct Vector {
    gsi: u32,
    fd: EventFd,
    /// Whether the irqfd is registered, which is the same as unmasked.
    connected: Mutex<bool>,
}

/// The vectors of one function.
struct KvmVectors {
    shared: Arc<Shared>,
    vectors: Vec<Vector>,
}

impl KvmVectors {
    fn vector(&self, index: u16) -> Result<&Vector, InterruptError> {
        self.vectors
            .get(usize::from(index))
            .ok_or(InterruptError::NoSuchVector { index, count: self.vectors.len() as u16 })
    }
}

impl MsiVectors for KvmVectors {
    fn configure(&self, index: u16, address: u64, data: u32, masked: bool) -> Result<(), InterruptError> {
        let vector = self.vector(index)?;
        let mut connected = locked(&vector.connected);
        let vm = self.shared.vm.fd();
        if masked {
            if *connected {
                vm.unregister_irqfd(&vector.fd, vector.gsi).map_err(|e| InterruptError::Routing(to_io(e)))?;
                *connected = false;
            }
            return Ok(());
        }
        let message = Some(Message { address, data });
        {
            let mut table = self.shared.table();
            let previous_route = table.routes.insert(vector.gsi, message);
            if previous_route != Some(message)
                && let Err(error) = self.shared.apply(&table)
            {
                // The guest may have written an invalid address. Roll back so that the other routes keep working.
                table.routes.insert(vector.gsi, previous_route.flatten());
                return Err(error);
            }
        }
        if !*connected {
            vm.register_irqfd(&vector.fd, vector.gsi).map_err(|e| InterruptError::Routing(to_io(e)))?;
            *connected = true;
        }
        Ok(())
    }

    fn trigger(&self, index: u16) -> Result<(), InterruptError> {
        let vector = self.vector(index)?;
        let connected = *locked(&vector.connected);
        if !connected {
            return Ok(());
        }
        vector.fd.write(1).map_err(InterruptError::Deliver)
    }

    fn irqfd(&self, index: u16) -> Option<&EventFd> {
        self.vector(index).ok().map(|v| &v.fd)
    }
}

impl Drop for KvmVectors {
    fn drop(&mut self) {
        let vm = self.shared.vm.fd();
        for vector in &self.vectors {
            let connected = *locked(&vector.connected);
            if connected && let Err(error) = vm.unregister_irqfd(&vector.fd, vector.gsi) {
                tracing::warn!(gsi = vector.gsi, %error, "cannot unregister an irqfd");
            }
        }
        let mut table = self.shared.table();
        for vector in &self.vectors {
            table.routes.remove(&vector.gsi);
        }
        if let Err(error) = self.shared.apply(&table) {
            tracing::warn!(%error, "cannot release interrupt routes");
        }
    }
}
