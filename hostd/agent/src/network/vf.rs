//! The settings that a physical function enforces for one of its SR-IOV virtual functions.

use pnet_base::MacAddr;
use rtnetlink::LinkUnspec;
use rtnetlink::packet_route::link::{
    LinkAttribute, LinkVfInfo, VfInfo, VfInfoMac, VfInfoSpoofCheck, VfInfoTrust, VfInfoVlan, VfSetting,
};

use super::NetworkError;
use super::tap::{find_link, link_error, with_netlink};

/// Sets the VF's MAC address and VLAN so that its guest can use no others, and brings up the physical function, without
/// which the VF has no link.
pub(crate) fn configure(interface: &str, vf: u16, mac: MacAddr, vlan: Option<u16>) -> Result<(), NetworkError> {
    let vf = u32::from(vf);
    with_netlink(async |handle| {
        let link = find_link(&handle, interface).await.map_err(|source| link_error("find", interface, source))?;
        let apply_settings = async |settings: Vec<VfInfo>| {
            let mut info = LinkVfInfo::default();
            info.0 = settings;
            let settings = LinkAttribute::VfInfoList(vec![info]);
            let change = LinkUnspec::new_with_ifindex(link.header.index).up().append_attribute(settings);
            handle.link().change(change.build()).execute().await
        };
        // First, because some drivers reset the VF for it. A driver without the setting trusts no VF.
        match apply_settings(vec![VfInfo::Trust(VfInfoTrust::new(vf, VfSetting::Disabled))]).await {
            Err(rtnetlink::Error::NetlinkError(error)) if error.code == -libc::EOPNOTSUPP => {}
            result => result.map_err(|source| link_error("restrict a VF of", interface, source))?,
        }
        let settings = vec![
            VfInfo::Mac(VfInfoMac::new(vf, &mac.octets()).expect("a MAC address has 6 bytes")),
            VfInfo::Vlan(VfInfoVlan::new(vf, vlan.unwrap_or(0).into(), 0)),
            VfInfo::SpoofCheck(VfInfoSpoofCheck::new(vf, VfSetting::Enabled)),
        ];
        apply_settings(settings)
            .await
            .map_err(|source| link_error("set the MAC address and VLAN of a VF of", interface, source))
    })
}
