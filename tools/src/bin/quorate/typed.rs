//! A lenient deserializer for handwritten YAML. It also accepts quoted numbers and booleans, enum values in any case,
//! and a single value in place of a list.
//!
//! A value is converted only if the target type requires it. A number is never converted to a string, because YAML has
//! already dropped the zeros of `007`.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{Error as _, IntoDeserializer, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_norway::{Error, Value};

pub(crate) struct LenientDeserializer(pub Value);

impl IntoDeserializer<'_, Error> for LenientDeserializer {
    type Deserializer = LenientDeserializer;

    fn into_deserializer(self) -> LenientDeserializer {
        self
    }
}

macro_rules! numbers {
    ($($deserialize:ident, $visit:ident: $number:ty;)*) => {
        $(fn $deserialize<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.0.as_str().and_then(|text| text.trim().parse::<$number>().ok()) {
                Some(number) => visitor.$visit(number),
                None => self.0.$deserialize(visitor),
            }
        })*
    };
}

impl<'de> Deserializer<'de> for LenientDeserializer {
    type Error = Error;

    numbers! {
        deserialize_u8, visit_u8: u8;
        deserialize_u16, visit_u16: u16;
        deserialize_u32, visit_u32: u32;
        deserialize_u64, visit_u64: u64;
        deserialize_i64, visit_i64: i64;
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0.as_str().map(str::to_ascii_lowercase).as_deref() {
            Some("yes" | "true" | "on") => visitor.visit_bool(true),
            Some("no" | "false" | "off") => visitor.visit_bool(false),
            _ => self.0.deserialize_bool(visitor),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Number(_) | Value::Bool(_) => {
                Err(Error::custom("YAML reads this as a number or boolean; put it in quotation marks, as in \"007\""))
            }
            text => text.deserialize_str(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let normalize = |value: &str| value.to_ascii_lowercase().replace([' ', '-'], "_");
        // YAML parses a numeric variant such as 4096 as a number.
        let value = match &self.0 {
            Value::String(value) => Some(normalize(value)),
            Value::Number(number) => Some(number.to_string()),
            _ => None,
        };
        match value.and_then(|value| variants.iter().find(|variant| normalize(variant) == value)) {
            Some(variant) => visitor.visit_enum((*variant).into_deserializer()),
            None => self.0.deserialize_enum(name, variants, visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let items = match self.0 {
            Value::Sequence(items) => items,
            Value::Null => Vec::new(),
            single => vec![single],
        };
        SeqDeserializer::new(items.into_iter().map(LenientDeserializer)).deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Mapping(fields) => {
                let fields =
                    fields.into_iter().map(|(name, value)| (LenientDeserializer(name), LenientDeserializer(value)));
                MapDeserializer::new(fields).deserialize_map(visitor)
            }
            other => other.deserialize_map(visitor),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0 {
            Value::Sequence(_) => self.deserialize_seq(visitor),
            Value::Mapping(_) => self.deserialize_map(visitor),
            scalar => scalar.deserialize_any(visitor),
        }
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.deserialize_identifier(visitor)
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i128 u128 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct ignored_any
    }
}
