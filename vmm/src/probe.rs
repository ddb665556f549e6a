//! `vmm probe-host` and `vmm probe-disk`: the VMM's view of this host, for `quorate host check`. Each probe calls the
//! code that a guest's start calls, so that the two cannot disagree.

use std::fs::File;
use std::path::PathBuf;

use vmm_control::probe::{DiskProbe, HostProbe, KvmProbe};
use vmm_control::{BlockSize, DiskConfig};

use crate::check::{self, GuestResult};
use crate::devices::block::disk::OpenDisk;
use crate::devices::block::uring::Uring;
use crate::devices::block::{BlockConfig, BlockError, DiskFiles};
use crate::error::chain;
use crate::machine::{kvm, smm};

/// Probes KVM and io_uring.
pub fn host() -> HostProbe {
    let (kvm, has_smm) = match kvm::open() {
        Ok(kvm) => (run_test_guests(), smm::check_kvm_support(&kvm).is_ok()),
        // Omits the advice of this error, because `host check` gives its own.
        Err(kvm::KvmError::Open(cause)) => {
            (KvmProbe::Unusable { error: format!("cannot open /dev/kvm: {cause}") }, false)
        }
        Err(error) => (KvmProbe::Unusable { error: chain(&error) }, false),
    };
    // The ring's setup does not depend on the file.
    let uring = File::open("/dev/null").and_then(|file| Uring::new(file).map_err(|(_, error)| error));
    HostProbe { kvm, has_smm, io_uring_error: uring.err().map(|error| error.to_string()) }
}

fn run_test_guests() -> KvmProbe {
    // A software KVM is unfit whatever the test guests do, and they can hang on it until their timeout.
    let Some(extension) = check::hardware_extension(&check::loaded_modules()) else { return KvmProbe::Software };
    let report = check::run();
    let failures = report.guests().into_iter().filter_map(|(name, result)| match result {
        GuestResult::Passed => None,
        GuestResult::Failed(why) => Some(format!("{name}: {why}")),
    });
    KvmProbe::Hardware { extension: extension.to_owned(), failures: failures.collect() }
}

/// Opens `path` as a writable raw disk, without changing its contents.
pub fn disk(path: PathBuf) -> Result<DiskProbe, BlockError> {
    // With the block size of the storage, no supported alignment falls back to the page cache.
    let config = DiskConfig { id: "probe".to_owned(), path, block_size: BlockSize::Device, ..DiskConfig::default() };
    let disk = OpenDisk::open(&BlockConfig::from(&config), &DiskFiles::by_path())?;
    Ok(DiskProbe { direct_alignment_bytes: disk.direct_alignment, can_discard: disk.info.can_discard })
}
