//! A serde deserializer that generates values, so that no handwritten list of samples can miss a variant.
//!
//! It follows each type's binary layout and fills it with non-default values: `Some`, `true`, one element per list, a
//! different value for each number, and the field's name for each string. Enums take their last variant unless
//! [`Choices`] names another.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde::de::value::{Error, U32Deserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, Visitor};

/// The content of every `Sealed` value. The redaction tests of `hostd-api` search for it.
const SEALED: &[u8] = b"SECRET";
/// Every byte of a field named `secret_hash`, for the same tests.
const SECRET_HASH_BYTE: u8 = 0xa5;
/// The variant that carries tagged fields (ADR 0031). It has no value while its table of tags is empty, so it is never the default choice.
const TAGGED: &str = "Tagged";

/// The variant index to take, by the Rust type name of the enum.
type Choices = BTreeMap<&'static str, usize>;

pub(crate) struct Sample<T> {
    /// `Enum::Variant`: the variant that this value was generated for.
    pub name: String,
    pub value: T,
    /// The serde names of all structs within the value.
    pub structs: BTreeSet<&'static str>,
}

/// Remembers the enums already sampled, so that one shared by several root types is enumerated once.
#[derive(Default)]
pub(crate) struct Explorer {
    enums: BTreeSet<&'static str>,
    /// One line per struct and per variant: its position and its field names in order.
    pub layout: BTreeSet<String>,
}

impl Explorer {
    /// One value for each variant of each enum that `T` can contain, at any depth.
    pub(crate) fn samples<T: DeserializeOwned>(&mut self) -> Vec<Sample<T>> {
        let mut samples = Vec::new();
        // The first, unnamed run only discovers the outermost enums.
        let mut pending = vec![(None, Choices::new())];
        while let Some((name, choices)) = pending.pop() {
            let mut sampler = Sampler { choices: choices.clone(), ..Sampler::default() };
            let value = T::deserialize(&mut sampler);
            self.layout.append(&mut sampler.layout);
            // Only the first new enum: the others may be inside it, and each of its samples finds them again.
            if let Some(found) = sampler.enums.iter().find(|found| self.enums.insert(found.rust_name)) {
                pending.push((name, choices));
                for (index, variant) in found.variants.iter().enumerate().rev() {
                    let mut choices = found.reached_by.clone();
                    choices.insert(found.rust_name, index);
                    pending.push((Some(format!("{}::{variant}", found.name)), choices));
                }
                continue;
            }
            match (name, value) {
                (Some(name), Ok(value)) => samples.push(Sample { name, value, structs: sampler.structs }),
                (name, Err(error)) => assert!(sampler.met_empty_enum, "cannot generate {name:?}: {error}"),
                (None, Ok(_)) => {}
            }
        }
        samples
    }
}

/// One value for each place in `T` where a variant that is not in `released` can occur, with the variants that lead to
/// it. The other enums take released variants, so that one addition cannot provide the feature level for another.
pub(crate) fn unreleased_samples<T: DeserializeOwned>(released: &BTreeSet<String>) -> Vec<(Vec<String>, T)> {
    let released = Rc::new(released.clone());
    let mut samples = Vec::new();
    let mut pending = vec![(Vec::<String>::new(), None, Choices::new())];
    // Most variants are released and contain no enum, so one visit is enough.
    let mut leaves = BTreeSet::new();
    while let Some((path, innermost, choices)) = pending.pop() {
        let variant = (innermost, path.last().cloned());
        if leaves.contains(&variant) {
            continue;
        }
        let mut sampler = Sampler { choices: choices.clone(), released: Some(released.clone()), ..Sampler::default() };
        let value = T::deserialize(&mut sampler).unwrap_or_else(|error| panic!("cannot generate {path:?}: {error}"));
        if path.last().is_some_and(|name| !released.contains(name)) {
            samples.push((path, value));
            continue;
        }
        if sampler.enums.iter().all(|found| found.parent != innermost) {
            leaves.insert(variant);
        }
        let mut seen: BTreeSet<_> = choices.keys().copied().collect();
        for found in sampler.enums.iter().filter(|found| found.parent == innermost && seen.insert(found.rust_name)) {
            for (index, variant) in found.variants.iter().enumerate() {
                let (mut path, mut choices) = (path.clone(), choices.clone());
                path.push(format!("{}::{variant}", found.name));
                choices.insert(found.rust_name, index);
                pending.push((path, Some(found.rust_name), choices));
            }
        }
    }
    samples
}

struct FoundEnum {
    /// The enum that directly contains this one.
    parent: Option<&'static str>,
    rust_name: &'static str,
    name: &'static str,
    variants: &'static [&'static str],
    reached_by: Choices,
}

#[derive(Default)]
struct Sampler {
    /// The variants to prefer where `choices` names none.
    released: Option<Rc<BTreeSet<String>>>,
    current_enum: Option<&'static str>,
    choices: Choices,
    enums: Vec<FoundEnum>,
    structs: BTreeSet<&'static str>,
    layout: BTreeSet<String>,
    met_empty_enum: bool,
    /// The innermost named field.
    field: &'static str,
    counter: u32,
}

impl Sampler {
    fn next_number(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }

    fn elements(&mut self, count: usize) -> Elements<'_> {
        Elements { sampler: self, fields: &[], left: count }
    }

    fn fields(&mut self, fields: &'static [&'static str]) -> Elements<'_> {
        Elements { sampler: self, fields, left: fields.len() }
    }
}

/// Numbers above 250 take several bytes as varints, and signed ones are negative, so that both encodings are pinned.
macro_rules! numbers {
    ($($method:ident => $visit:ident($base:literal as $type:ty),)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit($base + (self.next_number() % 100) as $type)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Sampler {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom(format!("the sampler does not support {}; add it", type_name::<V::Value>())))
    }

    serde::forward_to_deserialize_any! { i128 u128 f32 f64 char unit_struct identifier ignored_any }

    numbers! {
        deserialize_u16 => visit_u16(300 as u16),
        deserialize_u32 => visit_u32(70_000 as u32),
        deserialize_u64 => visit_u64(5_000_000_000 as u64),
        deserialize_i8 => visit_i8(-120 as i8),
        deserialize_i16 => visit_i16(-400 as i16),
        deserialize_i32 => visit_i32(-70_000 as i32),
        deserialize_i64 => visit_i64(-5_000_000_000 as i64),
    }

    fn deserialize_u8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // At most 32, which is also a valid IPv4 prefix length.
        let small = (self.next_number() % 31) as u8 + 2;
        visitor.visit_u8(if self.field == "secret_hash" { SECRET_HASH_BYTE } else { small })
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(true)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_string(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let number = self.next_number();
        visitor.visit_string(format!("{}{number}", self.field))
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let length = if type_name::<V::Value>().ends_with("MacAddr") { 6 } else { 16 };
        visitor.visit_bytes(&(0..length).map(|_| self.next_number() as u8).collect::<Vec<_>>())
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bytes(SEALED)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_some(self)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.elements(1))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.elements(1))
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.elements(length))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(self.elements(length))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.structs.insert(name);
        self.layout.insert(format!("{name} {{ {} }}", fields.join(", ")));
        visitor.visit_seq(self.fields(fields))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let Some(last) = variants.iter().rposition(|variant| *variant != TAGGED) else {
            self.met_empty_enum = true;
            return Err(Error::custom(format!("{name} has no variants")));
        };
        let rust_name = type_name::<V::Value>();
        let parent = self.current_enum.replace(rust_name);
        self.enums.push(FoundEnum { parent, rust_name, name, variants, reached_by: self.choices.clone() });
        let last_released = self.released.as_ref().and_then(|released| {
            variants.iter().rposition(|variant| *variant != TAGGED && released.contains(&format!("{name}::{variant}")))
        });
        let index = *self.choices.entry(rust_name).or_insert(last_released.unwrap_or(last));
        let line = format!("{name}::{} = {index}", variants[index]);
        let value = visitor.visit_enum(Variant { sampler: self, index, line });
        self.current_enum = parent;
        value
    }
}

/// The elements of a list, map, tuple or struct.
struct Elements<'a> {
    sampler: &'a mut Sampler,
    /// Empty unless this is a struct.
    fields: &'static [&'static str],
    left: usize,
}

impl<'de> de::SeqAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        let outer = self.sampler.field;
        self.sampler.field = self.fields.iter().rev().nth(left).unwrap_or(&outer);
        let value = seed.deserialize(&mut *self.sampler);
        self.sampler.field = outer;
        value.map(Some)
    }
}

impl<'de> de::MapAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.sampler)
    }
}

struct Variant<'a> {
    sampler: &'a mut Sampler,
    index: usize,
    line: String,
}

impl<'de> de::EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(U32Deserializer::<Error>::new(self.index as u32))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.sampler.layout.insert(self.line);
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        self.sampler.layout.insert(format!("{} (1 value)", self.line));
        seed.deserialize(self.sampler)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.sampler.layout.insert(format!("{} ({length} values)", self.line));
        visitor.visit_seq(self.sampler.elements(length))
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.sampler.layout.insert(format!("{} {{ {} }}", self.line, fields.join(", ")));
        visitor.visit_seq(self.sampler.fields(fields))
    }
}
