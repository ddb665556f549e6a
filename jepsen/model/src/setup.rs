//! The site on which every script starts. The projects `alpha` and `beta` share three hosts, and the isolated cluster
//! `gamma` has a fourth. Each has an administrator of the same name, and all share the storage and the networks.

use serde_json::{Value, json};
use statemachine::Event;
use statemachine::command::Actor;
use statemachine::state::{Account, NetworkKey, UserRole, VmSpec};
use statemachine::storage::MIB;

use crate::checks::{Check, CheckResult, Finding};
use crate::generators::{self, join_candidate, repository_fields};
use crate::kinds::with_defaults;
use crate::random::Random;
use crate::world::World;

pub(crate) const ADMINS: [&str; 2] = ["root", "admin"];
pub(crate) const USERS: [&str; 5] = ["root", "admin", "alpha", "beta", "gamma"];

pub(crate) fn initial_site() -> Result<World, Finding> {
    let mut site = Setup::with_hosts(4)?;
    let cluster = site.isolate_last_host()?;
    let domains = [site.add_domain("nas1")?, site.add_domain("nas2")?];
    site.create_networks()?;
    site.run("root", "Backup.RepositoryAdd", repository_fields("vault"))?;
    site.add_user("admin", json!("site"), UserRole::Admin)?;
    for name in ["alpha", "beta"] {
        let change = json!({
            "quota": {}, "clusters": [1], "domains": domains, "networks": ["lan", "public"], "repositories": ["vault"],
        });
        let project = site.run("root", "Project.Create", json!({"name": name, "change": change}))?;
        site.add_user(name, json!({"project": project}), UserRole::Admin)?;
    }
    site.add_user("gamma", json!({"cluster": cluster}), UserRole::Admin)?;
    site.grant_role("gamma", json!({"domain": domains[0]}), UserRole::Operator)?;
    site.grant_role("gamma", json!({"network": NetworkKey::from_name("lan")}), UserRole::Operator)?;
    USERS.iter().try_for_each(|user| site.define_vm(user))?;
    site.run("beta", "VmStart", json!({"vm": site.world.state().vm_names.get("beta-vm")}))?;
    site.report_hardware()?;
    Ok(site.world)
}

pub(crate) struct Setup {
    pub world: World,
    random: Random,
}

impl Setup {
    pub(crate) fn with_hosts(count: u64) -> Result<Setup, Finding> {
        let world = World { clock_ms: 1_800_000_000_000, ..World::default() };
        let mut site = Setup { world, random: Random::new(0) };
        site.init_first_host()?;
        for number in 2..=count {
            let (secret, candidate) = (site.random.secret(), join_candidate(&site.random, number));
            let token = json!({"purpose": "join", "secret_hash": secret, "ttl_ms": 60_000, "note": ""});
            site.run("root", "TokenCreate", token)?;
            site.run("joiner", "HostJoin", json!({"secret_hash": secret, "candidate": candidate}))?;
        }
        Ok(site)
    }

    /// Returns the seq of the command, which is the id of a new host, cluster or project.
    pub(crate) fn run(&mut self, user: &str, kind: &str, fields: Value) -> Result<u64, Finding> {
        let actor = self.world.actor(user).unwrap_or(Actor::JoiningHost);
        if let Err(error) = self.world.submit_as(actor, kind, fields)? {
            return Check::Setup.fail(format!("{kind} by {user} is rejected: {error}"));
        }
        let seq = self.world.fold.head.seq.0;
        self.world.run_until_idle().map(|()| seq)
    }

    /// Starts the log at the previous feature level, so that the leader raises it.
    fn init_first_host(&mut self) -> CheckResult {
        let (site, ca, host) = (self.random.uuid(), self.random.secret(), join_candidate(&self.random, 1));
        let mut scratch_world = self.world.clone();
        let fields = json!({"site": site, "name": "model", "ca": ca, "first_host": host});
        scratch_world.submit_as_root("SiteInit", fields)?.or_else(|error| Check::Setup.fail(error.to_string()))?;
        let mut batch = scratch_world.log[0].decode().or_else(|error| Check::Replay.fail(error.to_string()))?;
        if let Some(Event::SiteInitialised(site)) = batch.events.first_mut() {
            site.feature_level -= 1;
        }
        self.world.append(&batch, batch.encode());
        self.world.run_until_idle()
    }

    /// Returns the isolated cluster.
    fn isolate_last_host(&mut self) -> Result<u64, Finding> {
        let host = self.world.state().hosts.iter().map(|(id, _)| *id).max();
        let settings = json!({"description": "", "cpu_model": "cluster", "isolated": true});
        let cluster = self.run("root", "Inventory.ClusterCreate", json!({"name": "gamma", "settings": settings}))?;
        self.run("root", "HostMaintenance", json!({"host": host}))?;
        self.run("root", "Inventory.HostClusterSet", json!({"host": host, "cluster": cluster}))?;
        self.run("root", "HostActivate", json!({"host": host})).map(|_| cluster)
    }

    pub(crate) fn add_domain(&mut self, name: &str) -> Result<uuid::Uuid, Finding> {
        let (domain, place) = (self.random.uuid(), json!({"shared": {"path": format!("/srv/{name}")}}));
        self.run(
            "root",
            "Storage.DomainAdd",
            json!({"domain": domain, "name": name, "place": place, "generation": 1}),
        )?;
        self.run("root", "Storage.DomainStock", json!({"domain": domain, "items": []})).map(|_| domain)
    }

    /// Most hosts report their CPUs and devices, so that a script can book them.
    fn report_hardware(&mut self) -> CheckResult {
        for kind in ["ReportTopology", "HostDevice.Report"].repeat(6) {
            let request =
                generators::find(kind).and_then(|it| it.generate(&self.world, "root", self.random.next_u64()));
            request.map(|it| self.world.submit(&it)).transpose()?;
        }
        Ok(())
    }

    fn create_networks(&mut self) -> CheckResult {
        self.run(
            "root",
            "NetworkCreate",
            json!({"name": "lan", "settings": {"subnet": "10.200.0.0/24", "mtu": 1360}}),
        )?;
        let settings = json!({"uplink": "eth1", "host_uplinks": [], "vlan": 200, "mtu": 1500});
        self.run("root", "PhysicalNetworkCreate", json!({"name": "public", "settings": settings}))?;
        let range = json!({"subnet": "198.51.100.0/24", "first": "198.51.100.10", "last": "198.51.100.30"});
        self.run("root", "Inbound.RangeSet", json!({"network": "public", "range": range})).map(drop)
    }

    pub(crate) fn add_user(&mut self, name: &str, scope: Value, role: UserRole) -> CheckResult {
        let (user, secret) = (Account::user(name).ok(), self.random.secret());
        self.run("root", "UserAdd", json!({"user": user, "change": {"password": "sealed"}}))?;
        self.grant_role(name, scope, role)?;
        let token = json!({"user": user, "secret_hash": secret, "ttl_ms": 30 * 24 * 3_600_000_u64, "note": ""});
        self.run("root", "UserTokenCreate", token).map(drop)
    }

    fn grant_role(&mut self, name: &str, scope: Value, role: UserRole) -> CheckResult {
        let principal = json!({"user": Account::user(name).ok()});
        self.run("root", "RoleSet", json!({"principal": principal, "scope": scope, "role": role})).map(drop)
    }

    fn define_vm(&mut self, user: &str) -> CheckResult {
        let disk =
            json!({"name": format!("{user}-disk"), "bytes": MIB, "shareable": false, "wipe": false, "with_vm": true});
        self.run(user, "Storage.DiskCreate", json!({"disk": disk, "from": "Blank"}))?;
        let is_uefi = user == "alpha";
        let spec = with_defaults::<VmSpec>(json!({
            "machine": if is_uefi { "q-uefi-3" } else { "q-bios-3" }, "tpm": is_uefi, "vcpus": 1, "memory_mib": 256,
            "max_memory_mib": 512,
            "disks": [{"id": "d0", "path": format!("disk:{user}-disk")}], "nics": [{"id": "n0", "network": "lan"}],
            "smbios": {"serial": self.random.random_name("serial")},
        }));
        let run_strategy = if user == "admin" { "Always" } else { "Manual" };
        self.run(user, "VmDefine", json!({"name": format!("{user}-vm"), "spec": spec, "run_strategy": run_strategy}))
            .map(drop)
    }
}
