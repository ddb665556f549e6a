//! The packages that Quorate's messages name.

use crate::Family;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Package {
    Bzip2,
    Ceph,
    Cryptsetup,
    DeviceMapper,
    FenceAgents,
    Gzip,
    Iproute,
    Ipxe,
    IscsiInitiator,
    Libguestfs,
    Lvm,
    Lz4,
    Mount,
    Multipath,
    NetworkManager,
    NfsClient,
    Nftables,
    Ovmf,
    QemuImg,
    Quorate,
    Seabios,
    SshClient,
    Swtpm,
    TrafficControl,
    VgaBios,
    VirtSysprep,
    Xz,
    Zstd,
}

impl Package {
    /// The argument for `apt install` or `dnf install`. An unknown family gets Debian's name.
    pub fn name(self, family: Family) -> &'static str {
        let (debian, enterprise_linux) = match self {
            Package::Bzip2 => ("bzip2", "bzip2"),
            Package::Ceph => ("ceph-common", "ceph-common"),
            Package::Cryptsetup => ("cryptsetup-bin", "cryptsetup"),
            Package::DeviceMapper => ("dmsetup", "device-mapper"),
            Package::FenceAgents => ("fence-agents", "fence-agents-all"),
            Package::Gzip => ("gzip", "gzip"),
            Package::Iproute => ("iproute2", "iproute"),
            Package::Ipxe => ("ipxe-qemu", "ipxe-roms-qemu"),
            Package::IscsiInitiator => ("open-iscsi", "iscsi-initiator-utils"),
            // In Debian 13 and Ubuntu 24.04, libguestfs0t64 provides this name.
            Package::Libguestfs => ("libguestfs0", "libguestfs"),
            Package::Lvm => ("lvm2", "lvm2"),
            Package::Lz4 => ("lz4", "lz4"),
            Package::Mount => ("mount", "util-linux"),
            Package::Multipath => ("multipath-tools", "device-mapper-multipath"),
            Package::NetworkManager => ("network-manager", "NetworkManager"),
            Package::NfsClient => ("nfs-common", "nfs-utils"),
            Package::Nftables => ("nftables", "nftables"),
            Package::Ovmf => ("ovmf", "edk2-ovmf"),
            Package::QemuImg => ("qemu-utils", "qemu-img"),
            Package::Quorate => ("quorate", "quorate"),
            Package::Seabios => ("seabios", "seabios-bin"),
            Package::SshClient => ("openssh-client", "openssh-clients"),
            Package::Swtpm => ("swtpm", "swtpm"),
            Package::TrafficControl => ("iproute2", "iproute-tc"),
            Package::VgaBios => ("seabios", "seavgabios-bin"),
            // dnf resolves the path: to libguestfs-tools-c on EL8, and to guestfs-tools later.
            Package::VirtSysprep => ("guestfs-tools", "/usr/bin/virt-sysprep"),
            Package::Xz => ("xz-utils", "xz"),
            Package::Zstd => ("zstd", "zstd"),
        };
        match family {
            Family::Debian | Family::Other => debian,
            Family::EnterpriseLinux => enterprise_linux,
        }
    }

    /// The next step of an error on this host, such as "run `dnf install edk2-ovmf`".
    pub fn install_hint(self) -> String {
        self.install_hint_for(Family::current())
    }

    /// The same for another host.
    pub fn install_hint_for(self, family: Family) -> String {
        let name = self.name(family);
        match family {
            Family::Debian => format!("run `apt install {name}`"),
            Family::EnterpriseLinux if self == Package::FenceAgents => {
                format!("run `dnf install {name}`, which may need the High Availability or addons repository")
            }
            Family::EnterpriseLinux => format!("run `dnf install {name}`"),
            Family::Other => format!("install the equivalent of the Debian package {name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_names_the_package_manager_only_if_it_is_known() {
        let hint = |family| Package::Ovmf.install_hint_for(family);
        assert_eq!(hint(Family::Debian), "run `apt install ovmf`");
        assert_eq!(hint(Family::EnterpriseLinux), "run `dnf install edk2-ovmf`");
        assert_eq!(hint(Family::Other), "install the equivalent of the Debian package ovmf");
    }
}
