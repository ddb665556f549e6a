//! Tagged fields: the stored form of every field added to a VM, a disk or a NIC after feature level 11 (ADR 0031).
//!
//! The binary form is a list of (tag, value) in ascending order of tags. A field at its default value is omitted, and a value without any
//! tagged field keeps its older layout, so existing bytes and digests never change. An unknown tag is a decoding error: a host that dropped
//! the field would run the guest differently and compute another digest.

use std::fmt;
use std::marker::PhantomData;

use serde::de::{DeserializeSeed, EnumAccess, Error, SeqAccess, VariantAccess, Visitor};
use serde::{Deserializer, Serialize, Serializer};

use crate::VmFields;
use crate::disk::DiskFields;
use crate::nic::NicFields;

/// Release 6b0a5d2 supports level 11 and cannot decode tagged fields.
pub(crate) const FIRST_LEVEL: u32 = 12;

/// The highest feature level of any tagged field; 1 while there is none.
pub const TAGGED_FIELDS_LEVEL: u32 = highest(&[VmFields::MAX_LEVEL, DiskFields::MAX_LEVEL, NicFields::MAX_LEVEL]);

pub(crate) const fn highest(levels: &[u32]) -> u32 {
    match levels {
        [] => 1,
        [first, rest @ ..] => {
            let rest = highest(rest);
            if *first > rest { *first } else { rest }
        }
    }
}

pub(crate) const fn is_ascending(tags: &[u32]) -> bool {
    match tags {
        [first, rest @ ..] if !rest.is_empty() => *first < rest[0] && is_ascending(rest),
        _ => true,
    }
}

/// Declares the tagged fields of a struct, and generates a struct with one `Option` for each.
///
/// ```text
/// tagged_fields! {
///     pub struct VmFields of VmSpec;
///     positional: machine, vcpus;
///     0 => boot_menu: bool, level 12;
/// }
/// ```
///
/// Tags count from 0. A released tag, its type and its type's default never change. `positional` lists the fields of the older layouts, so
/// that a field which is stored nowhere is a compile error.
macro_rules! tagged_fields {
    (
        $(#[$doc:meta])* $vis:vis struct $name:ident of $owner:ident;
        positional: $($positional:ident),+;
        $($(#[cfg($cfg:meta)])? $tag:literal => $field:ident: $type:ty, level $level:literal;)*
    ) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[serde(remote = "Self", deny_unknown_fields)]
        $vis struct $name {
            $($(#[cfg($cfg)])? #[serde(default, skip_serializing_if = "Option::is_none")] pub $field: Option<$type>,)*
        }

        const _: () = {
            assert!($crate::tagged::is_ascending(&[$($(#[cfg($cfg)])? $tag),*]), "tags must be unique and ascending");
            $(assert!($level >= $crate::tagged::FIRST_LEVEL, "a tagged field needs an unreleased feature level");)*
        };

        #[allow(unused_variables, reason = "the table may be empty")]
        impl $name {
            pub(crate) const MAX_LEVEL: u32 = $crate::tagged::highest(&[$($(#[cfg($cfg)])? $level),*]);

            /// The tagged fields of `owner` that differ from their defaults.
            $vis fn of(owner: &$owner) -> $name {
                let $owner { $($positional: _,)+ $($(#[cfg($cfg)])? $field,)* } = owner;
                $name { $($(#[cfg($cfg)])? $field: (*$field != <$type>::default()).then(|| $field.clone()),)* }
            }

            /// Overwrites the fields of `owner` that are present here.
            $vis fn apply_to(self, owner: &mut $owner) {
                $(
                    $(#[cfg($cfg)])?
                    if let Some(value) = self.$field {
                        owner.$field = value;
                    }
                )*
            }

            $vis fn is_empty(&self) -> bool {
                *self == $name::default()
            }

            /// The level that a host needs to decode the fields that are present; 1 if there are none.
            $vis fn feature_level(&self) -> u32 {
                $crate::tagged::highest(&[$($(#[cfg($cfg)])? if self.$field.is_some() { $level } else { 1 }),*])
            }
        }

        #[allow(unused_variables, reason = "the table may be empty")]
        impl $crate::tagged::FieldTable for $name {
            const NAME: &'static str = stringify!($name);
            const FIELDS: &'static [&'static str] = &[$($(#[cfg($cfg)])? stringify!($field)),*];

            fn read<'de, A: serde::de::VariantAccess<'de>>(&mut self, tag: u32, value: A) -> Result<(), A::Error> {
                match tag {
                    $($(#[cfg($cfg)])? $tag => value.newtype_variant().map(|value| self.$field = Some(value)),)*
                    unknown => Err($crate::tagged::unknown_tag(stringify!($owner), unknown)),
                }
            }
        }

        impl serde::Serialize for $name {
            #[allow(unused_mut, reason = "the table may be empty")]
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                use serde::ser::SerializeSeq;

                if serializer.is_human_readable() {
                    return $name::serialize(self, serializer);
                }
                let present: &[bool] = &[$($(#[cfg($cfg)])? self.$field.is_some()),*];
                let mut list = serializer.serialize_seq(Some(present.iter().filter(|present| **present).count()))?;
                $(
                    $(#[cfg($cfg)])?
                    if let Some(value) = &self.$field {
                        let (table, field) = (stringify!($name), stringify!($field));
                        list.serialize_element(&$crate::tagged::Entry { table, tag: $tag, field, value })?;
                    }
                )*
                list.end()
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<$name, D::Error> {
                match deserializer.is_human_readable() {
                    true => $name::deserialize(deserializer),
                    false => $crate::tagged::read_list(deserializer),
                }
            }
        }
    };
}

pub(crate) use tagged_fields;

/// What the decoder needs from a struct generated by [`tagged_fields`].
pub(crate) trait FieldTable: Default {
    const NAME: &'static str;
    const FIELDS: &'static [&'static str];

    fn read<'de, A: VariantAccess<'de>>(&mut self, tag: u32, value: A) -> Result<(), A::Error>;
}

pub(crate) fn unknown_tag<E: Error>(owner: &str, tag: u32) -> E {
    E::custom(format!("{owner} has a field with tag {tag}, which is unknown to this build; upgrade this host"))
}

/// One element of the list. To serde it is an enum variant whose index is the tag, which lets the golden tests enumerate all tags.
pub(crate) struct Entry<'a, T> {
    pub table: &'static str,
    pub tag: u32,
    pub field: &'static str,
    pub value: &'a T,
}

impl<T: Serialize> Serialize for Entry<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_variant(self.table, self.tag, self.field, self.value)
    }
}

pub(crate) fn read_list<'de, T: FieldTable, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    deserializer.deserialize_seq(ListReader(PhantomData))
}

struct ListReader<T>(PhantomData<T>);

impl<'de, T: FieldTable> Visitor<'de> for ListReader<T> {
    type Value = T;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the list of {}", T::NAME)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<T, A::Error> {
        let mut reader = EntryReader { fields: T::default(), last_tag: None };
        while list.next_element_seed(&mut reader)?.is_some() {}
        match reader.last_tag {
            Some(_) => Ok(reader.fields),
            None => Err(A::Error::custom(format!("the list of {} is empty, which no release writes", T::NAME))),
        }
    }
}

struct EntryReader<T> {
    fields: T,
    last_tag: Option<u32>,
}

impl<'de, T: FieldTable> DeserializeSeed<'de> for &mut EntryReader<T> {
    type Value = PhantomData<T>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_enum(T::NAME, T::FIELDS, self)
    }
}

impl<'de, T: FieldTable> Visitor<'de> for &mut EntryReader<T> {
    /// The golden tests identify an enum by this type, so it differs per table.
    type Value = PhantomData<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "one of {}", T::NAME)
    }

    fn visit_enum<A: EnumAccess<'de>>(self, entry: A) -> Result<Self::Value, A::Error> {
        let (tag, value): (u32, _) = entry.variant()?;
        if let Some(last) = self.last_tag.replace(tag).filter(|last| *last >= tag) {
            return Err(A::Error::custom(format!("tag {tag} follows tag {last} in {}; tags must ascend", T::NAME)));
        }
        self.fields.read(tag, value).map(|()| PhantomData)
    }
}

#[cfg(test)]
mod tests;
