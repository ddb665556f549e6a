//! Settings that are added to an object whose stored struct can get no field (ADR 99). Each kind of owner has one table,
//! one map in the state and one event.

mod disk;

pub use self::disk::{DiskSetting, DiskSettings, DiskSettingsPatch};

/// The level of the maps, events and commands that carry settings.
pub(crate) const FEATURE_LEVEL: u32 = 14;

/// How a new object derives from one that has settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Derivation {
    /// A copy that exists beside its original, also one from a template or a backup.
    Clone,
    Template,
    /// It takes the place of its original.
    Restore,
}

/// Who may change a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EditableBy {
    /// An admin of the project that owns the object.
    Owner,
    /// Also whoever may resize or delete the object.
    Manager,
}

/// What a client needs to offer a setting.
#[derive(Debug, Clone, Copy)]
pub struct SettingInfo {
    /// The key in JSON.
    pub key: &'static str,
    /// The option of the CLI, without dashes in front.
    pub flag: &'static str,
    pub help: &'static str,
}

/// Declares the settings of one kind of owner: an enum for the stored form, a struct with all values, and a patch.
///
/// ```text
/// /// Help text, on one line.
/// Variant key: Type, level N, flag "option", by Owner, clone keep, template keep, restore keep, check |value| ..;
/// ```
///
/// A row's position is its tag, so new rows go last, and a released row keeps its type. The type's default must be the
/// behavior without the setting. `by` is an [`EditableBy`]. For each [`Derivation`], a row has `keep` or `reset`.
/// `check` is optional.
macro_rules! settings {
    (@is_kept keep) => { true };
    (@is_kept reset) => { false };
    (
        $setting:ident, $(#[$values_doc:meta])* $values:ident, $(#[$patch_doc:meta])* $patch:ident;
        $(
            #[doc = $help:literal]
            $variant:ident $key:ident: $type:ty, level $level:literal, flag $flag:literal, by $by:ident,
            clone $clone:ident, template $template:ident, restore $restore:ident $(, check $check:expr)?;
        )*
    ) => {
        /// One setting with its value.
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize, utoipa::ToSchema)]
        #[serde(rename_all = "snake_case")]
        pub enum $setting {
            $(#[doc = $help] $variant($type),)*
        }

        $(#[$values_doc])*
        #[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, utoipa::ToSchema)]
        pub struct $values {
            $(#[doc = $help] #[serde(default)] pub $key: $type,)*
        }

        $(#[$patch_doc])*
        #[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, utoipa::ToSchema)]
        #[serde(deny_unknown_fields)]
        pub struct $patch {
            $(#[doc = $help] #[serde(default, skip_serializing_if = "Option::is_none")] pub $key: Option<$type>,)*
        }

        impl $setting {
            /// The level that a host needs to decode these settings.
            pub(crate) fn feature_level(settings: &[$setting]) -> u32 {
                settings.iter().map(|setting| match setting { $($setting::$variant(_) => $level,)* }).fold(0, u32::max)
            }

            pub(crate) fn changed_by(&self) -> $crate::settings::EditableBy {
                match self { $($setting::$variant(_) => $crate::settings::EditableBy::$by,)* }
            }

            pub(crate) fn check(&self) -> Result<(), $crate::rejection::Rejection> {
                match self {
                    $($setting::$variant(_value) => {
                        $(
                            let check: fn(&$type) -> Result<(), $crate::rejection::Rejection> = $check;
                            check(_value)?;
                        )?
                    })*
                }
                Ok(())
            }

            pub(crate) fn is_kept_by(&self, derivation: $crate::settings::Derivation) -> bool {
                use $crate::settings::Derivation;

                let (clone, template, restore) = match self {
                    $($setting::$variant(_) => (
                        settings!(@is_kept $clone),
                        settings!(@is_kept $template),
                        settings!(@is_kept $restore),
                    ),)*
                };
                match derivation {
                    Derivation::Clone => clone,
                    Derivation::Template => template,
                    Derivation::Restore => restore,
                }
            }
        }

        impl $values {
            pub const INFO: &[$crate::settings::SettingInfo] =
                &[$($crate::settings::SettingInfo { key: stringify!($key), flag: $flag, help: $help },)*];

            /// A later entry replaces an earlier one of the same setting.
            pub fn with(mut self, settings: &[$setting]) -> $values {
                for setting in settings.iter().cloned() {
                    match setting { $($setting::$variant(value) => self.$key = value,)* }
                }
                self
            }

            /// The settings that differ from `before`, in the order of the table.
            pub(crate) fn changes_from(&self, before: &$values) -> Vec<$setting> {
                let all = [$((self.$key != before.$key).then(|| $setting::$variant(Clone::clone(&self.$key))),)*];
                all.into_iter().flatten().collect()
            }

            /// The stored form, which omits defaults, so that a new row changes no bytes.
            pub(crate) fn to_stored(&self) -> Vec<$setting> {
                self.changes_from(&$values::default())
            }

            pub fn is_default(&self) -> bool {
                *self == $values::default()
            }
        }

        impl $patch {
            pub fn into_settings(self) -> Vec<$setting> {
                [$(self.$key.map($setting::$variant),)*].into_iter().flatten().collect()
            }

            pub fn is_empty(&self) -> bool {
                *self == $patch::default()
            }
        }
    };
}

use settings;
