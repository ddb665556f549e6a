//! The settings of a stored disk.

use super::settings;
use crate::ids::DiskId;
use crate::state::State;

settings! {
    DiskSetting,
    /// The settings of a disk.
    DiskSettings,
    /// The settings to change. Omitted ones keep their value.
    DiskSettingsPatch;

    /// Reject the deletion of the disk, and of a VM or template that would delete it
    DeleteProtected delete_protected: bool, level 14, flag "delete-protection", by Owner,
        clone reset, template reset, restore keep;
    /// A note of at most 8192 bytes, which copies inherit and all who see the disk can read; an empty text removes it
    Comment comment: String, level 14, flag "comment", by Manager,
        clone keep, template keep, restore keep, check |text| crate::decide::check_comment(text);
}

impl State {
    pub fn settings_of_disk(&self, disk: DiskId) -> DiskSettings {
        DiskSettings::default().with(self.disk_settings.get(&disk).map_or(&[], Vec::as_slice))
    }
}
