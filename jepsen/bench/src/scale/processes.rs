//! The machine's process table, which shows where guests run without relying on the site's own reports.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::bail;

const SCAN_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn pids() -> BTreeSet<u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// The file name of a process's program, and its arguments. `None` once it has exited.
pub(super) fn command_line(pid: u32) -> Option<(String, Vec<String>)> {
    let text = fs::read_to_string(format!("/proc/{pid}/cmdline")).ok()?;
    let mut words = text.split('\0');
    let program = Path::new(words.next()?).file_name()?.to_str()?.to_owned();
    Some((program, words.map(str::to_owned).collect()))
}

/// A VMM process.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Vmm {
    host: String,
    vm_id: String,
}

impl Vmm {
    fn from_pid(pid: u32) -> Option<Vmm> {
        let (_, arguments) = command_line(pid).filter(|(program, _)| program == "vmm")?;
        let directory = arguments.iter().find_map(|it| it.strip_circumfix("/run/", "/config.json"))?;
        let (host, vm_id) = directory.split_once("/vm/")?;
        Some(Vmm { host: host.to_owned(), vm_id: vm_id.to_owned() })
    }
}

#[derive(Default)]
struct Scan {
    /// The VMs of interest; the machine may run others.
    vm_ids: BTreeSet<String>,
    vmms: BTreeMap<u32, Vmm>,
    /// The first VM that had two VMMs at once.
    split_brain_error: Option<String>,
}

impl Scan {
    fn update(&mut self) {
        let pids = pids();
        self.vmms.retain(|pid, _| pids.contains(pid));
        for pid in pids {
            if !self.vmms.contains_key(&pid) {
                self.vmms
                    .extend(Vmm::from_pid(pid).filter(|vmm| self.vm_ids.contains(&vmm.vm_id)).map(|vmm| (pid, vmm)));
            }
        }
        let mut vmms_by_vm = BTreeMap::new();
        for (pid, vmm) in &self.vmms {
            let Some((other_pid, other)) = vmms_by_vm.insert(&vmm.vm_id, (*pid, vmm)) else { continue };
            // The table also has processes that have exited and are not reaped yet.
            if Vmm::from_pid(*pid).as_ref() == Some(vmm) && Vmm::from_pid(other_pid).as_ref() == Some(other) {
                let (vm, first, second) = (&vmm.vm_id, &other.host, &vmm.host);
                self.split_brain_error.get_or_insert(format!("VM {vm} had two VMMs at once, on {first} and {second}"));
            }
        }
    }
}

/// Scans the process table in the background until it is dropped.
pub(super) struct VmmMonitor(Arc<Mutex<Scan>>);

impl VmmMonitor {
    pub(crate) fn start(vm_ids: &BTreeSet<String>) -> VmmMonitor {
        let scan = Arc::new(Mutex::new(Scan { vm_ids: vm_ids.clone(), ..Scan::default() }));
        let weak = Arc::downgrade(&scan);
        std::thread::spawn(move || {
            while let Some(scan) = weak.upgrade() {
                scan.lock().unwrap_or_else(PoisonError::into_inner).update();
                std::thread::sleep(SCAN_INTERVAL);
            }
        });
        VmmMonitor(scan)
    }

    /// The host of each VM that has a VMM now, by VM id. Fails if any VM has had two since the start.
    pub(crate) fn hosts_by_vm(&self) -> anyhow::Result<BTreeMap<String, String>> {
        let mut scan = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        scan.update();
        if let Some(duplicate) = &scan.split_brain_error {
            bail!("{duplicate}; see the logs of these hosts");
        }
        Ok(scan.vmms.values().map(|vmm| (vmm.vm_id.clone(), vmm.host.clone())).collect())
    }
}
