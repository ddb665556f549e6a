//! A site with two clusters, a template and a pool.

use serde_json::{Value, json};
use statemachine::command::VmSpecChange;
use statemachine::ids::DomainId;
use statemachine::state::VmSpec;
use statemachine::storage::{GIB, MIB};
use statemachine::{ClusterId, State, VmId};

use crate::checks::{CheckResult, Finding};
use crate::kinds::with_defaults;
use crate::setup::Setup;

/// Only disks with data of the other cluster have this size. Copies keep it, so it marks that data wherever it goes.
pub(super) const SECRET_BYTES: u64 = GIB;
/// Only the disks of the template `spare` and of its source have this size at the start.
pub(super) const SPARE_BYTES: u64 = 3 * MIB;

/// The default cluster has `web`, `db` and the stateless pool `lab` of two VMs. `web` has the snapshots `ha`, in which it
/// is highly available, and `plain`. The cluster `Other` has `payroll`, from which the disk `archive` was detached.
pub(super) fn with_vms() -> Result<Setup, Finding> {
    let mut site = Setup::with_hosts(3)?;
    let settings = json!({"description": "", "cpu_model": "cluster", "isolated": false});
    site.run("root", "Inventory.ClusterCreate", json!({"name": "Other", "settings": settings}))?;
    site.add_domain("nas")?;
    let web = vm(&mut site, "web", "Default", "nas", MIB)?;
    let db = vm(&mut site, "db", "Default", "nas", MIB)?;
    let payroll = vm(&mut site, "payroll", "Other", "nas", SECRET_BYTES)?;
    disk(&mut site, "archive", "nas", SECRET_BYTES)?;
    change(&mut site, payroll, json!({"plug": {"disks": [{"id": "d1", "path": "disk:archive"}], "nics": []}}))?;
    change(&mut site, payroll, json!({"unplug": ["d1"]}))?;
    snapshot(&mut site, payroll, "plain")?;
    for (name, highly_available) in [("ha", true), ("plain", false)] {
        change(&mut site, web, json!({"highly_available": highly_available}))?;
        snapshot(&mut site, web, name)?;
    }
    template(&mut site, "base", db)?;
    let base = site.world.state().versions_of("base")[0].0;
    let pool = json!({"template": base, "size": 2, "prestarted": 0, "stateless": true});
    site.run("root", "Storage.PoolSet", json!({"name": "lab", "pool": pool}))?;
    Ok(site)
}

/// Adds two versions of the template `spare`, the template `secret` with the other cluster's data, and the domain `san`.
/// It holds the unattached disk `scratch`, and the disk of the other cluster's VM `ledger`.
pub(super) fn with_storage() -> Result<Setup, Finding> {
    let mut site = with_vms()?;
    let seed = vm(&mut site, "seed", "Default", "nas", SPARE_BYTES)?;
    let payroll = vm_named(site.world.state(), "payroll");
    for (name, source) in [("spare", seed), ("spare", seed), ("secret", payroll)] {
        template(&mut site, name, source)?;
    }
    site.add_domain("san")?;
    disk(&mut site, "scratch", "san", MIB)?;
    vm(&mut site, "ledger", "Other", "san", SECRET_BYTES)?;
    Ok(site)
}

pub(super) fn vm_named(state: &State, name: &str) -> VmId {
    state.vm_by_name(name).expect("the VM exists").0
}

pub(super) fn cluster_named(state: &State, name: &str) -> ClusterId {
    *state.clusters.iter().find(|(_, it)| it.name == name).expect("the cluster exists").0
}

pub(super) fn domain_named(state: &State, name: &str) -> DomainId {
    *state.domains.iter().find(|(_, it)| it.name == name).expect("the domain exists").0
}

fn disk(site: &mut Setup, name: &str, domain: &str, bytes: u64) -> CheckResult {
    let domain = domain_named(site.world.state(), domain);
    let disk =
        json!({"name": name, "domain": domain, "bytes": bytes, "shareable": false, "wipe": false, "with_vm": true});
    site.run("root", "Storage.DiskCreate", json!({"disk": disk, "from": "Blank"})).map(drop)
}

fn vm(site: &mut Setup, name: &str, cluster: &str, domain: &str, bytes: u64) -> Result<VmId, Finding> {
    disk(site, name, domain, bytes)?;
    let spec = with_defaults::<VmSpec>(json!({
        "vcpus": 1, "memory_mib": 64, "kernel": "/srv/vmlinuz", "disks": [{"id": "d0", "path": format!("disk:{name}")}],
    }));
    let cluster = cluster_named(site.world.state(), cluster);
    site.run("root", "VmDefine", json!({"name": name, "cluster": cluster, "spec": spec, "run_strategy": "Manual"}))?;
    Ok(vm_named(site.world.state(), name))
}

fn change(site: &mut Setup, vm: VmId, spec: Value) -> CheckResult {
    site.run("root", "VmChange", json!({"vm": vm, "change": {"spec": with_defaults::<VmSpecChange>(spec)}})).map(drop)
}

fn snapshot(site: &mut Setup, vm: VmId, name: &str) -> CheckResult {
    site.run("root", "Storage.SnapshotCreate", json!({"vm": vm, "name": name, "note": "", "memory": false})).map(drop)
}

fn template(site: &mut Setup, name: &str, vm: VmId) -> CheckResult {
    let fields = json!({"name": name, "note": "", "from": {"Vm": vm}, "seal": false});
    site.run("root", "Storage.TemplateCreate", fields).map(drop)
}
