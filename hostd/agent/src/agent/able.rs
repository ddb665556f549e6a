//! Can this host run a VM? Looked at anew for each question, with the code that starts guests: nothing is said twice in two ways.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, Refusal};
use futures::FutureExt;
use futures::future::BoxFuture;
use statemachine::codec;
use statemachine::ids::{Epoch, HostId, MigrationId};
use statemachine::state::{MemoryPages, VmSpec};

use super::AgentConfig;
use super::guest_files::{self, GuestIdentity, GuestPlaces};
use super::resolve::{Resolved, Resolver};
use crate::lease::clock::Boottime;
use crate::network::tap;
use crate::placing::Question;

/// What an answer depends on.
#[derive(Debug, Clone)]
pub struct Able {
    kvm: PathBuf,
    vmm: PathBuf,
    vms_dir: PathBuf,
    allowed_paths: Vec<PathBuf>,
    stored: Resolver,
}

impl From<&AgentConfig> for Able {
    fn from(config: &AgentConfig) -> Able {
        Able {
            kvm: "/dev/kvm".into(),
            vmm: config.vmm.clone(),
            vms_dir: config.vms_dir.clone(),
            allowed_paths: config.allowed_paths.clone(),
            stored: config.stored.clone(),
        }
    }
}

impl Able {
    /// Why no guest at all can run here.
    pub fn impediment(&self) -> Option<String> {
        if let Err(error) = fs::OpenOptions::new().read(true).write(true).open(&self.kvm) {
            return Some(format!(
                "{} cannot be opened: {error}; turn virtualization on in the firmware, and load kvm_intel or kvm_amd",
                self.kvm.display()
            ));
        }
        let vmm = self.vmm.display();
        fs::metadata(&self.vmm).err().map(|error| format!("{vmm} is not there: {error}; `vmm` in hostd.toml names it"))
    }

    /// What this host has against the guest; `None`: it could be started here now. Blocks on the storage of its files.
    pub fn objection(&self, question: &Question) -> Option<String> {
        self.impediment()
            .or_else(|| self.check_files(question).err().map(|error| error.to_string()))
            .or_else(|| question.spec.nics.iter().find_map(|nic| tap::find(&nic.bridge).err()).map(|e| e.to_string()))
            .or_else(|| short_of_huge_pages(Path::new("/sys/kernel/mm/hugepages"), &question.spec))
    }

    /// Where the files of guests may be.
    pub fn allowed_paths(&self) -> &[PathBuf] {
        &self.allowed_paths
    }

    /// With the files that this host has for its stored disks. Blocks on their storage.
    pub fn resolve(&self, spec: &VmSpec) -> Result<Resolved, guest_files::GuestFilesError> {
        self.stored.resolve(spec, &self.allowed_paths)
    }

    fn check_files(&self, question: &Question) -> Result<(), guest_files::GuestFilesError> {
        let identity = GuestIdentity {
            vm: question.vm,
            name: question.name.clone(),
            epoch: Epoch(1),
            release: question.spec.release_class(),
            deadline: Boottime::from_ms(1),
            incoming: question.incoming.then_some(MigrationId(1)),
            // Whoever asks leaves out what the guest can do without.
            goes_on: false,
            // The start itself looks for what the guest has kept.
            has_run: false,
        };
        let places = GuestPlaces { run_dir: self.vms_dir.clone(), mark: self.vms_dir.join("mark") };
        let mut here = self.stored.look(&question.spec, &self.allowed_paths)?;
        // Variables that the migration will copy are left out of the question. Any file can stand in for them here.
        if question.incoming && here.spec.machine.has_variables() && here.spec.uefi_variables.is_none() {
            here.spec.uefi_variables = Some(self.vmm.display().to_string());
            here.allowed.push(self.vmm.clone());
        }
        guest_files::vmm_config(&identity, &here.spec, &here.allowed, places).map(drop)
    }
}

/// Answers for this host.
pub struct AbleHandler(pub Arc<Able>);

impl PeerHandler for AbleHandler {
    fn call(&self, _: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, Refusal>> {
        let host = self.0.clone();
        async move {
            let question = codec::decode::<Question>(&body).map_err(|error| Refusal::new(error.to_string()))?;
            let looked = tokio::task::spawn_blocking(move || host.objection(&question)).await;
            let objection = looked.map_err(|_| Refusal::new("this hostd ends"))?;
            Ok(Bytes::from(codec::encode(&objection)))
        }
        .boxed()
    }
}

/// Huge pages that nobody has taken, as the kernel counts them below `root`.
fn short_of_huge_pages(root: &Path, spec: &VmSpec) -> Option<String> {
    let (kib, words) = match spec.pages {
        MemoryPages::Any => return None,
        MemoryPages::Mib2 => (2 << 10, "2 MiB"),
        MemoryPages::Gib1 => (1 << 20, "1 GiB"),
    };
    let free = root.join(format!("hugepages-{kib}kB")).join("free_hugepages");
    let free: u64 = fs::read_to_string(free).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0);
    let wanted = (spec.memory_mib << 10).div_ceil(kib);
    (free < wanted).then(|| {
        format!("{wanted} huge pages of {words} wanted, {free} free; set more aside with vm.nr_hugepages or hugepages= at boot")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_site::spec;
    use statemachine::ids::VmId;
    use statemachine::state::{Nic, ReleaseClass};

    fn host(dir: &Path) -> Able {
        fs::write(dir.join("kernel"), "k").unwrap();
        fs::write(dir.join("kvm"), "").unwrap();
        let [kvm, vmm] = ["kvm", "kernel"].map(|file| dir.join(file));
        Able { kvm, vmm, vms_dir: dir.to_owned(), allowed_paths: vec![dir.to_owned()], stored: Resolver::default() }
    }

    fn question(dir: &Path) -> Question {
        let kernel = dir.join("kernel").display().to_string();
        let spec = VmSpec { kernel, initrd: None, disks: Vec::new(), ..spec(ReleaseClass::Operator) };
        Question { vm: VmId::default(), name: "web".to_owned(), spec: spec.into(), incoming: false }
    }

    fn with(question: Question, change: impl FnOnce(&mut VmSpec)) -> Question {
        let mut spec = VmSpec::clone(&question.spec);
        change(&mut spec);
        Question { spec: spec.into(), ..question }
    }

    #[test]
    fn a_host_says_what_it_lacks_and_no_more_once_it_has_it() {
        let dir = tempfile::tempdir().unwrap();
        let (path, host) = (dir.path(), host(dir.path()));
        assert_eq!(host.objection(&question(path)), None);
        let missing = with(question(path), |spec| spec.kernel = path.join("none").display().to_string());
        assert!(host.objection(&missing).unwrap().contains("none"), "a start and a migration ask alike");
        assert!(host.objection(&Question { incoming: true, ..missing.clone() }).is_some());
        fs::write(path.join("none"), "k").unwrap();
        assert_eq!(host.objection(&missing), None);

        let bridge = Nic::new("lan", "qnobridge");
        let unplugged = with(question(path), |spec| spec.nics = vec![bridge]);
        assert!(host.objection(&unplugged).unwrap().contains("qnobridge"));

        fs::remove_file(path.join("kvm")).unwrap();
        assert!(host.objection(&question(path)).unwrap().contains("kvm_amd"));
    }

    #[test]
    fn huge_pages_are_counted_by_their_size() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("hugepages-2048kB")).unwrap();
        let set = |free: &str| fs::write(dir.path().join("hugepages-2048kB/free_hugepages"), free).unwrap();
        let spec = |pages| VmSpec { pages, memory_mib: 512, ..VmSpec::default() };
        set("256\n");
        assert_eq!(short_of_huge_pages(dir.path(), &spec(MemoryPages::Mib2)), None);
        assert_eq!(short_of_huge_pages(dir.path(), &spec(MemoryPages::Any)), None);
        set("255\n");
        let words = short_of_huge_pages(dir.path(), &spec(MemoryPages::Mib2)).unwrap();
        assert!(words.contains("256") && words.contains("255"), "{words}");
        assert!(short_of_huge_pages(dir.path(), &spec(MemoryPages::Gib1)).is_some());
    }
}
