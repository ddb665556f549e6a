//! Preflight checks: whether this host can run a VM. They run on every request and use the code that starts guests, so
//! the two cannot disagree.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use futures::FutureExt;
use futures::future::BoxFuture;
use statemachine::codec;
use statemachine::ids::{Epoch, HostId, MigrationId};
use statemachine::state::{MemoryPages, VmSpec};
use statemachine::storage::direct_lun_wwid;
use vmm_control::firmware::FirmwareOverrides;

use super::AgentConfig;
use super::guest_files::{self, GuestPaths, LaunchParams};
use super::path_binding::PathCheck;
use super::preflight_slots::{self, StorageSet};
use super::resolve::{DiskResolver, ResolvedSpec};
use crate::cluster::Cluster;
use crate::lease::clock::Boottime;
use crate::member::Member;
use crate::network::tap;
use crate::preflight::PreflightRequest;

/// The host configuration that preflight checks depend on.
#[derive(Debug, Clone)]
pub struct Preflight {
    kvm: PathBuf,
    vmm: PathBuf,
    vms_dir: PathBuf,
    allowed_paths: Vec<PathBuf>,
    firmware: FirmwareOverrides,
    resolver: DiskResolver,
}

impl From<&AgentConfig> for Preflight {
    fn from(config: &AgentConfig) -> Preflight {
        Preflight {
            kvm: "/dev/kvm".into(),
            vmm: config.vmm.clone(),
            vms_dir: config.vms_dir.clone(),
            allowed_paths: config.allowed_paths.clone(),
            firmware: config.firmware.clone(),
            resolver: config.resolver.clone(),
        }
    }
}

impl Preflight {
    /// Why this host cannot run any guest.
    pub fn host_preflight_failure(&self) -> Option<String> {
        if let Err(error) = fs::OpenOptions::new().read(true).write(true).open(&self.kvm) {
            return Some(statemachine::reasons::kvm_unavailable(&self.kvm.display(), &error));
        }
        let vmm = self.vmm.display();
        fs::metadata(&self.vmm).err().map(|error| format!("cannot find {vmm}: {error}; check `vmm` in hostd.toml"))
    }

    /// The first failed preflight check, or `None` if the guest could start here now. Blocks on the storage of its
    /// files.
    pub fn first_failure(&self, request: &PreflightRequest) -> Option<String> {
        self.host_preflight_failure()
            .or_else(|| self.check_files(request).err().map(|error| error.to_string()))
            .or_else(|| {
                // Hosts report the problems of networks to the log, for the scheduler's filter `Network`.
                let mut bridged = request.spec.nics.iter().filter(|nic| !nic.is_on_network());
                bridged.find_map(|nic| tap::check_bridge(&nic.bridge).err()).map(|error| error.to_string())
            })
            .or_else(|| huge_page_shortage(Path::new("/sys/kernel/mm/hugepages"), &request.spec))
    }

    /// Why this host's files are not those that the guest has used.
    fn path_failure(&self, cluster: &dyn Cluster, request: &PreflightRequest) -> Option<String> {
        let path_check = PathCheck::new(cluster, &self.allowed_paths, request.vm).for_preflight();
        if request.incoming { path_check.before_receive(&request.spec) } else { path_check.before_open(&request.spec) }
            .err()
    }

    /// The paths under which guest files are allowed.
    pub fn allowed_paths(&self) -> &[PathBuf] {
        &self.allowed_paths
    }

    /// Resolves stored disks to this host's files. Blocks on their storage.
    pub fn resolve(&self, spec: &VmSpec) -> Result<ResolvedSpec, guest_files::GuestFilesError> {
        self.resolver.resolve(spec, &self.allowed_paths)
    }

    fn storage_of(&self, spec: &VmSpec) -> StorageSet {
        let contains_vm_file = |root: &&PathBuf| {
            Path::new(&spec.kernel).starts_with(root) || spec.volumes().any(|it| Path::new(it.path).starts_with(root))
        };
        let roots = self.allowed_paths.iter().filter(contains_vm_file).map(|root| root.display().to_string());
        let luns = spec.disks.iter().filter_map(|disk| direct_lun_wwid(&disk.path)).map(str::to_owned);
        roots.chain(luns).chain(self.resolver.domain_ids(spec)).collect()
    }

    fn check_files(&self, request: &PreflightRequest) -> Result<(), guest_files::GuestFilesError> {
        let identity = LaunchParams {
            vm: request.vm,
            name: request.name.clone(),
            epoch: Epoch(1),
            release: request.spec.release_class(),
            deadline: Boottime::from_ms(1),
            incoming: request.incoming.then_some(MigrationId(1)),
            // The requester already omits the media that the guest can do without.
            is_continuation: false,
            // Existing UEFI variables are checked by the start itself.
            has_run: false,
        };
        let guest_paths = GuestPaths { run_dir: self.vms_dir.clone(), started_marker: self.vms_dir.join("mark") };
        let mut resolved = self.resolver.resolve_for_preflight(&request.spec, &self.allowed_paths)?;
        // The request omits UEFI variables that the migration will copy. Any file can stand in for them here.
        if request.incoming && resolved.spec.machine.has_uefi_variables() && resolved.spec.uefi_variables.is_none() {
            resolved.spec.uefi_variables = Some(self.vmm.display().to_string());
            resolved.allowed.push(self.vmm.clone());
        }
        guest_files::vmm_config(&identity, &resolved.spec, &resolved.allowed, &self.firmware, guest_paths)
            .map(drop)
            .map_err(|error| error.with_configured_paths(&self.allowed_paths))
    }
}

/// Handles preflight requests for this host.
pub struct PreflightHandler(pub Arc<Preflight>, pub Weak<Member>);

impl PeerHandler for PreflightHandler {
    fn call(&self, _: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let PreflightHandler(preflight, member) = self;
        let (preflight, member) = (preflight.clone(), member.upgrade());
        async move {
            let request =
                codec::decode::<PreflightRequest>(&body).map_err(|error| RequestRejection::new(error.to_string()))?;
            let storage = preflight.storage_of(&request.spec);
            let node = member.ok_or_else(|| RequestRejection::new("hostd is stopping"))?.node().clone();
            let check = move || preflight.first_failure(&request).or_else(|| preflight.path_failure(&node, &request));
            let failure = match preflight_slots::run(storage, check).await {
                Ok(failure) => failure,
                // A rejected request would make the caller skip this host for other VMs too.
                Err(problem) if problem.is_transient() => Some(problem.detail_with_action()),
                Err(_) => return Err(RequestRejection::new("hostd is stopping")),
            };
            Ok(Bytes::from(codec::encode(&failure)))
        }
        .boxed()
    }
}

/// An error message if the kernel's counters below `root` show too few free huge pages.
fn huge_page_shortage(root: &Path, spec: &VmSpec) -> Option<String> {
    let (page_kib, page_size) = match spec.pages {
        MemoryPages::Any => return None,
        MemoryPages::Mib2 => (2 << 10, "2 MiB"),
        MemoryPages::Gib1 => (1 << 20, "1 GiB"),
    };
    let free_pages = root.join(format!("hugepages-{page_kib}kB")).join("free_hugepages");
    let free_pages: u64 = fs::read_to_string(free_pages).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    let needed_pages = (spec.memory_mib << 10).div_ceil(page_kib);
    (free_pages < needed_pages).then(|| {
        format!("{needed_pages} huge pages of {page_size} needed, {free_pages} free; reserve more with vm.nr_hugepages or hugepages= at \
             boot")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_site::spec;
    use statemachine::ids::VmId;
    use statemachine::state::{Nic, ReleaseClass};

    fn host(dir: &Path) -> Preflight {
        fs::write(dir.join("kernel"), "k").unwrap();
        fs::write(dir.join("kvm"), "").unwrap();
        let [kvm, vmm] = ["kvm", "kernel"].map(|file| dir.join(file));
        Preflight {
            kvm,
            vmm,
            vms_dir: dir.to_owned(),
            allowed_paths: vec![dir.to_owned()],
            firmware: FirmwareOverrides::default(),
            resolver: DiskResolver::default(),
        }
    }

    fn request(dir: &Path) -> PreflightRequest {
        let kernel = dir.join("kernel").display().to_string();
        let spec = VmSpec { kernel, initrd: None, disks: Vec::new(), ..spec(ReleaseClass::Operator) };
        PreflightRequest { vm: VmId::default(), name: "web".to_owned(), spec: spec.into(), incoming: false }
    }

    fn with(request: PreflightRequest, change: impl FnOnce(&mut VmSpec)) -> PreflightRequest {
        let mut spec = VmSpec::clone(&request.spec);
        change(&mut spec);
        PreflightRequest { spec: spec.into(), ..request }
    }

    #[test]
    fn a_preflight_check_fails_only_while_something_is_missing() {
        let dir = tempfile::tempdir().unwrap();
        let (path, host) = (dir.path(), host(dir.path()));
        assert_eq!(host.first_failure(&request(path)), None);
        let missing = with(request(path), |spec| spec.kernel = path.join("none").display().to_string());
        assert!(host.first_failure(&missing).unwrap().contains("none"), "starts and migrations have the same checks");
        assert!(host.first_failure(&PreflightRequest { incoming: true, ..missing.clone() }).is_some());
        fs::write(path.join("none"), "k").unwrap();
        assert_eq!(host.first_failure(&missing), None);

        let bridge = Nic::new("lan", "qnobridge");
        let unplugged = with(request(path), |spec| spec.nics = vec![bridge]);
        assert!(host.first_failure(&unplugged).unwrap().contains("qnobridge"));

        fs::remove_file(path.join("kvm")).unwrap();
        assert!(host.first_failure(&request(path)).unwrap().contains("kvm_amd"));
    }

    #[test]
    fn huge_pages_are_counted_by_their_size() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("hugepages-2048kB")).unwrap();
        let set = |free: &str| fs::write(dir.path().join("hugepages-2048kB/free_hugepages"), free).unwrap();
        let spec = |pages| VmSpec { pages, memory_mib: 512, ..VmSpec::default() };
        set("256\n");
        assert_eq!(huge_page_shortage(dir.path(), &spec(MemoryPages::Mib2)), None);
        assert_eq!(huge_page_shortage(dir.path(), &spec(MemoryPages::Any)), None);
        set("255\n");
        let message = huge_page_shortage(dir.path(), &spec(MemoryPages::Mib2)).unwrap();
        assert!(message.contains("256") && message.contains("255"), "{message}");
        assert!(huge_page_shortage(dir.path(), &spec(MemoryPages::Gib1)).is_some());
    }
}
