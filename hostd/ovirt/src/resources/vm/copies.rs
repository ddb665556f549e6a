//! What a clone or a template takes from its source. Quorate copies the definition, but no annotations.

use std::sync::Arc;

use hostd_api::storage::DiskView;
use serde_json::json;
use statemachine::state::{Annotations, Disk};
use statemachine::storage::DISK_PREFIX;

use super::{Vm, annotate, attachments, boot, devices, initialization, nics, placement, settings, time_zone};
use crate::call::Call;
use crate::resources::{ZERO_ID, consoles, disk_profiles, disks};
use crate::site::if_visible;
use crate::wire::Tree;
use crate::{Result, Site, stored};

/// Besides the stored elements. One that ends with a slash is a prefix.
const INHERITED_KEYS: &[&str] = &[
    super::settings::CHIPSET_KEY,
    attachments::IDE_PREFIX,
    boot::BOOTABLE_PREFIX,
    boot::BOOT_KINDS_KEY,
    consoles::PROTOCOLS_KEY,
    devices::WATCHDOG_REMOVED_KEY,
    initialization::UNUSED_SYSPREP_PREFIX,
    nics::MODEL_PREFIX,
    nics::NAME_PREFIX,
    nics::STORED_ELEMENTS_PREFIX,
    nics::UNPLUGGED_PREFIX,
    placement::PINNED_KEY,
    settings::CPU_SHARES_KEY,
    settings::GUARANTEE_WITHOUT_BALLOON_KEY,
    settings::INSTANCE_TYPE_KEY,
    settings::MAX_MEMORY_KEY,
    settings::OS_TYPE_KEY,
    settings::SERIAL_POLICY_KEY,
    time_zone::NAME_KEY,
    time_zone::OFFSET_KEY,
];

/// The annotations of a VM that also hold for a copy.
pub(in crate::resources) fn inheritable_annotations(vm: &Vm) -> Annotations {
    filter_inheritable(&vm.annotations)
}

pub(in crate::resources) fn filter_inheritable(annotations: &Annotations) -> Annotations {
    let is_inherited = |key: &str| {
        stored::is_stored_key("vm", key)
            || INHERITED_KEYS.iter().any(|it| key == *it || it.ends_with('/') && key.starts_with(it))
    };
    let mut inherited: Annotations =
        annotations.iter().filter(|(key, _)| is_inherited(key)).map(|(key, it)| (key.clone(), it.clone())).collect();
    for mut nic in nics::nics_without_profile(annotations) {
        nic.mac = None;
        inherited.extend([nics::without_profile_annotation(&nic)]);
    }
    inherited
}

/// Gives each disk of a copy the alias, description and stored elements of its source, if the caller may.
pub(in crate::resources) async fn copy_disk_metadata(call: &Call, sources: &[Disk], copies: &[Disk]) -> Result {
    for copy in copies {
        let source = sources.iter().find(|it| it.id == copy.id && it.path != copy.path);
        let ids = source.and_then(|it| it.path.strip_prefix(DISK_PREFIX)).zip(copy.path.strip_prefix(DISK_PREFIX));
        let Some((source, copy)) = ids else { continue };
        let copy_annotations = async {
            let original = call.lookup("disks", source).await?;
            let copied_disk: DiskView = call.read_item(&format!("disks/{copy}")).await?;
            let values = json!({
                disks::ALIAS_KEY: original["alias"], disks::ALIASED_NAME_KEY: copied_disk.name, disks::DESCRIPTION_KEY: original["description"],
                disk_profiles::PROFILE_KEY: call.annotations(&format!("disk/{source}")).await?.get(disk_profiles::PROFILE_KEY),
            });
            call.patch(&format!("disks/{copy}/annotations"), json!({"values": values})).await?;
            stored::copy(call, "disk", source, copy).await
        };
        if_visible(copy_annotations.await)?;
    }
    Ok(())
}

/// Makes the API show `template` as the template of the existing VM `vm`. Nothing is copied.
pub async fn set_origin_template(site: &Arc<Site>, vm: &str, template: &str) -> Result {
    let (call, aliases) = (Call::new(site, "vms", Arc::default())?, site.aliases().await?);
    let (vm, template) =
        (call.find_item(vm).await?, call.lookup("templates", aliases.native_id("template", template)).await?);
    annotate(
        &call,
        vm.id(),
        json!({settings::TEMPLATE_KEY: Some(template.id()).filter(|id| *id != ZERO_ID).unwrap_or("")}),
    )
    .await
}
