//! The macros that expand the declarations in `generated`, and the names that their expansions use.

pub(crate) use std::collections::BTreeMap;
pub(crate) use std::fmt;

pub(crate) use crate::types::*;
pub(crate) use crate::{Client, DecodeError, Download, EventStream, Json, Request, Value, json};

/// A struct: `Name new(ARGUMENTS) secret(FIELDS); field: MODE Type, ...`. The modes are the functions of `json::read`.
/// A field whose JSON key differs from its name ends with `= "key"`.
///
/// Only the types in requests have `new` and setters, because a response can gain a required field in any release.
macro_rules! object {
    ($(#[$doc:meta])* $name:ident new($($argument:ident: $argument_type:ty),*) $(secret $secrets:tt)?;
     $($(#[$field_doc:meta])* $field:ident: $mode:ident $type:ty $(= $key:literal)?,)*) => {
        object! { $(#[$doc])* $name $(secret $secrets)?; $($(#[$field_doc])* $field: $mode $type $(= $key)?,)* }

        impl $name {
            /// Takes the required fields. The others are absent until they are set.
            #[allow(clippy::new_without_default)]
            #[inline]
            pub fn new($($argument: impl IntoField<$argument_type>),*) -> Self {
                Self { $($field: field!(initial $mode $field),)* }
            }

            $(field!(setter $mode $field $type);)*
        }
    };
    ($(#[$doc:meta])* $name:ident $(secret($($secret:ident),*))?;
     $($(#[$field_doc:meta])* $field:ident: $mode:ident $type:ty $(= $key:literal)?,)*) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq)]
        #[non_exhaustive]
        pub struct $name {
            $($(#[$field_doc])* pub $field: field!(type $mode $type),)*
        }

        #[allow(unused_variables, unused_mut, reason = "a struct may have no fields")]
        impl Json for $name {
            fn from_json(value: &Value) -> Result<Self, DecodeError> {
                let fields = attempt!(json::object(value));
                Ok(Self { $($field: attempt!(json::read::$mode(fields, field!(key $field $($key)?))),)* })
            }

            #[inline]
            fn to_json(&self) -> Value {
                let mut fields = json::Object::new();
                $(json::write::$mode(&mut fields, field!(key $field $($key)?), &self.$field);)*
                Value::Object(fields)
            }
        }

        impl fmt::Debug for $name {
            #[inline]
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                let secrets = &[$($(stringify!($secret)),*)?];
                debug_struct(formatter, stringify!($name), &[$((stringify!($field), &self.$field)),*], secrets)
            }
        }
    };
}

/// `?` without its trait calls, which would be compiled again for each type.
macro_rules! attempt {
    ($result:expr) => {
        match $result {
            Ok(value) => value,
            Err(error) => return Err(error),
        }
    };
}

/// The parts of `object!` that depend on the mode or the key of a field.
macro_rules! field {
    (key $field:ident) => { stringify!($field) };
    (key $field:ident $key:literal) => { $key };
    (type optional_nullable $type:ty) => { Option<Option<$type>> };
    (type optional $type:ty) => { Option<$type> };
    (type nullable $type:ty) => { Option<$type> };
    (type $mode:ident $type:ty) => { $type };
    (initial required $field:ident) => { $field.into_field() };
    (initial $mode:ident $field:ident) => { None };
    (setter required $field:ident $type:ty) => {};
    (setter $mode:ident $field:ident $type:ty) => {
        #[must_use]
        #[allow(clippy::should_implement_trait, reason = "a setter has the name of its field, such as `add`")]
        pub fn $field(mut self, value: impl IntoField<$type>) -> Self {
            self.$field = Some(value.into_field().into());
            self
        }
    };
}

/// An enum: `Name: TAGGING; Variant(Payload) = "tag", ...`. Only the tag decides whether a value is `Unknown`.
macro_rules! enumeration {
    ($(#[$doc:meta])* $name:ident: $tagging:ident;
     $($(#[$variant_doc:meta])* $variant:ident $(($type:ty))? = $tag:literal,)*) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq)]
        #[non_exhaustive]
        #[allow(clippy::large_enum_variant, reason = "boxing a payload once it has grown would break programs")]
        pub enum $name {
            $($(#[$variant_doc])* $variant $(($type))?,)*
            /// The JSON of a variant that is newer than this crate.
            Unknown(Value),
        }

        impl Json for $name {
            fn from_json(value: &Value) -> Result<Self, DecodeError> {
                let (tag, payload) = json::Tagging::$tagging.split(value, &[$($tag),*])?;
                Ok(match tag {
                    $($tag => variant!(decode $variant tag payload $($type)?),)*
                    _ => Self::Unknown(value.clone()),
                })
            }

            #[inline]
            fn to_json(&self) -> Value {
                let (tag, payload) = match self {
                    $(variant!(pattern $variant payload $($type)?) => ($tag, variant!(encode payload $($type)?)),)*
                    Self::Unknown(value) => return value.clone(),
                };
                json::Tagging::$tagging.join(tag, payload)
            }
        }
    };
}

/// The parts of `enumeration!` that depend on whether a variant has a payload.
macro_rules! variant {
    (decode $variant:ident $tag:ident $payload:ident) => {{
        attempt!(json::child::<()>($payload, $tag));
        Self::$variant
    }};
    (decode $variant:ident $tag:ident $payload:ident $type:ty) => {
        Self::$variant(attempt!(json::child($payload, $tag)))
    };
    (pattern $variant:ident $payload:ident) => {
        Self::$variant
    };
    (pattern $variant:ident $payload:ident $type:ty) => {
        Self::$variant($payload)
    };
    (encode $payload:ident) => {
        None
    };
    (encode $payload:ident $type:ty) => {
        Some($payload.to_json())
    };
}

/// A method of `Client`, then the optional query parameters. The place of an argument is a method of `RequestParts`.
macro_rules! operation {
    ($(#[$doc:meta])* $name:ident: $method:ident $path:literal $($key_setter:ident)?;
     $function:ident($($place:ident $argument:ident: $argument_type:ty),*) -> $response:ty;
     $($(#[$parameter_doc:meta])* $parameter:ident: $type:ty,)*) => {
        #[doc = concat!("See [`Client::", stringify!($function), "`].")]
        #[derive(Debug)]
        #[non_exhaustive]
        pub struct $name;

        impl Client {
            $(#[$doc])*
            #[doc = concat!("\n`", stringify!($method), " ", $path, "`")]
            #[inline]
            pub fn $function(&self, $($argument: $argument_type),*) -> Request<$name, $response> {
                let parts = crate::request::RequestParts::new(reqwest::Method::$method, $path)
                    $(.$place(stringify!($argument), $argument))*;
                Request::<$name, $response>::new(self, parts)$(.$key_setter(&uuid::Uuid::new_v4().to_string()))?
            }
        }

        impl Request<$name, $response> {
            $(
                /// Replaces the random key, so that the program can repeat the write after an error or a restart.
                #[inline]
                pub fn $key_setter(self, key: &str) -> Self {
                    self.with_key(key)
                }
            )?
            $(
                $(#[$parameter_doc])*
                #[inline]
                pub fn $parameter(self, value: $type) -> Self {
                    self.with_query(stringify!($parameter), value)
                }
            )*
        }
    };
}

pub(crate) use {attempt, enumeration, field, object, operation, variant};

pub(crate) fn debug_struct(
    formatter: &mut fmt::Formatter<'_>,
    name: &str,
    fields: &[(&str, &dyn fmt::Debug)],
    secrets: &[&str],
) -> fmt::Result {
    let mut output = formatter.debug_struct(name);
    for (field, value) in fields {
        output.field(json::wire_name(field), if secrets.contains(field) { &"<redacted>" } else { value });
    }
    output.finish()
}
