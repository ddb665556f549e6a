//! Builds the cloud-init seed disk from a VM's definition. The result must be identical on every host, because a
//! migration's target rebuilds it.

use statemachine::first_boot::{self, PlainSecrets};
use statemachine::ids::VmId;
use statemachine::state::{FirstBoot, VmSpec};
use thiserror::Error;
use vmm_control::{CdromConfig, DiskConfig, MediumConfig};

use super::run_dir::RunDir;

/// The disk's serial in the guest and its id in the VMM. It cannot collide, because device ids in a definition have no
/// capital letters.
pub(crate) const SEED_DISK_ID: &str = "CIDATA";

#[derive(Debug, Error)]
pub enum FirstBootError {
    /// Only for a definition that an earlier release accepted. New definitions are validated by building their seed.
    #[error("cloud-init: {0}; see `quorate vm set --help` for how to change it")]
    Definition(#[from] first_boot::FirstBootError),
    #[error("{0}")]
    Secrets(String),
}

/// The seed disk image.
pub(crate) fn seed_image(
    vm: VmId,
    spec: &VmSpec,
    first_boot: &FirstBoot,
    secrets: &PlainSecrets,
) -> Result<Vec<u8>, FirstBootError> {
    Ok(first_boot::seed_image(first_boot, vm, spec, secrets)?)
}

/// The VMM configuration of the seed disk.
pub(crate) fn seed_disk(run_dir: &RunDir) -> DiskConfig {
    DiskConfig {
        id: SEED_DISK_ID.to_owned(),
        path: run_dir.seed_file(),
        read_only: true,
        serial: SEED_DISK_ID.to_owned(),
        slot: Some(FirstBoot::SLOT),
        ..DiskConfig::default()
    }
}

/// The VMM configuration of the drive with the Windows unattend file. It follows the drives of the definition, and its
/// ID differs from theirs, so media changes never affect it.
pub(crate) fn unattend_drive(run_dir: &RunDir) -> CdromConfig {
    const _: () = assert!(VmSpec::MAX_CDROMS < vmm_control::config::MAX_CDROMS);
    let id = "UNATTEND".to_owned();
    CdromConfig { medium: Some(MediumConfig { name: id.clone(), path: run_dir.unattend_file() }), id }
}

#[cfg(test)]
mod tests {
    use pnet_base::MacAddr;
    use statemachine::state::{FirstUser, Interface, Nic};
    use uuid::Uuid;

    use super::*;

    fn first_boot() -> FirstBoot {
        FirstBoot {
            host_name: "web1".to_owned(),
            user: Some(FirstUser {
                name: "me".to_owned(),
                ssh_keys: vec![
                    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIFK5sVQWtqKXSb4hM3XBgn5Xk8GZfXXkq0s2xUrXqZ3x me".to_owned(),
                ],
            }),
            interfaces: vec![Interface {
                nic: "lan".to_owned(),
                addresses: vec!["192.0.2.5/24".to_owned(), "2001:db8::5/64".to_owned()],
                gateway: Some("192.0.2.1".to_owned()),
            }],
            dns: vec!["192.0.2.53".to_owned()],
            user_data: Some("#!/bin/sh\nexit 0\n".to_owned()),
        }
    }

    fn spec() -> VmSpec {
        let mac = Some(MacAddr::new(2, 0, 0, 0, 0, 1));
        VmSpec { nics: vec![Nic { mac, ..Nic::new("lan", "br0") }], ..VmSpec::default() }
    }

    fn image(vm: VmId, spec: &VmSpec, first_boot: &FirstBoot) -> Result<Vec<u8>, FirstBootError> {
        super::seed_image(vm, spec, first_boot, &PlainSecrets::default())
    }

    fn build(vm: u128, first_boot: &FirstBoot) -> Result<Vec<u8>, FirstBootError> {
        image(VmId(Uuid::from_u128(vm)), &spec(), first_boot)
    }

    fn contains(image: &[u8], text: &str) -> bool {
        image.windows(text.len()).any(|bytes| bytes == text.as_bytes())
    }

    #[test]
    fn the_seed_contains_the_settings_of_the_definition() {
        let image = build(7, &first_boot()).unwrap();
        for text in [
            "web1",
            "ssh-ed25519 AAAA",
            "02:00:00:00:00:01",
            "192.0.2.5/24",
            "2001:db8::5/64",
            "192.0.2.1",
            "192.0.2.53",
            "exit 0",
        ] {
            assert!(contains(&image, text), "{text}");
        }
        assert!(contains(&image, &VmId(Uuid::from_u128(7)).to_string()), "applied once for each VM");
        assert_eq!(build(7, &first_boot()).unwrap(), image, "a migration's target builds the same image");
        assert_ne!(build(8, &first_boot()).unwrap(), image);
    }

    #[test]
    fn a_restored_vm_gets_the_seed_of_its_original() {
        let restored = VmSpec { instance_id: VmId(Uuid::from_u128(7)), ..spec() };
        let image = image(VmId(Uuid::from_u128(8)), &restored, &first_boot()).unwrap();
        assert_eq!(image, build(7, &first_boot()).unwrap());
    }

    #[test]
    fn a_nic_without_addresses_uses_dhcp() {
        let mut by_dhcp = first_boot();
        by_dhcp.interfaces[0].addresses.clear();
        by_dhcp.interfaces[0].gateway = None;
        let image = build(7, &by_dhcp).unwrap();
        assert!(contains(&image, "dhcp4") && !contains(&image, "192.0.2.5/"));
    }

    #[test]
    fn invalid_settings_from_an_earlier_release_are_rejected_with_the_cause() {
        let mut wrong = first_boot();
        wrong.interfaces[0].addresses = vec!["192.0.2.5/33".to_owned()];
        assert!(build(7, &wrong).unwrap_err().to_string().contains("192.0.2.5/33"));
        let wrong = FirstBoot { host_name: "10.0.0.5".to_owned(), ..first_boot() };
        let why = build(7, &wrong).unwrap_err().to_string();
        assert!(why.contains("10.0.0.5") && why.contains("vm set"), "{why}");
    }

    #[test]
    fn a_guest_of_an_earlier_release_keeps_its_disk() {
        let named = VmSpec { names_cards: true, ..spec() };
        let named = image(VmId(Uuid::from_u128(7)), &named, &first_boot()).unwrap();
        assert!(contains(&named, "set-name") && !contains(&build(7, &first_boot()).unwrap(), "set-name"));
    }
}
