//! The routes of the API, each declared once for the server and its clients (ADR 59).
//!
//! A line of `table.rs` defines two items, both named by the route's OpenAPI operation id:
//!
//! - a function that builds a [`Request`] for a client, such as `routes::vms_start("web1", &body)`;
//! - a type that implements [`Route`], from which the server takes the method, the path and the types.

mod request;
mod table;

pub use request::{EncodedRequest, Request};
pub use table::*;

use std::time::Duration;

use crate::read::Item;

/// Long enough for a host to mount, to log in, to map a large disk, or to read a repository with many backups.
pub const STORAGE_TIMEOUT: Duration = Duration::from_secs(1800);
/// The host first aggregates the samples and events of the period.
const REPORT_TIMEOUT: Duration = Duration::from_secs(90);

/// How long a client waits for a response to the path with these segments, if the table declares that.
pub fn declared_timeout(method: &str, segments: &[&str]) -> Option<Duration> {
    let is_match = |path: &str| {
        let pattern = path.split('/').skip(1);
        pattern.clone().count() == segments.len()
            && pattern.zip(segments).all(|(expected, actual)| expected.starts_with('{') || expected == *actual)
    };
    let row = table::TIMEOUTS.iter().find(|(name, path, _)| name.eq_ignore_ascii_case(method) && is_match(path));
    row.map(|(.., timeout)| *timeout)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Get,
    Post,
    Put,
    Patch,
    Delete,
}

pub trait Route {
    const METHOD: Method;
    /// Has each parameter in braces.
    const PATH: &'static str;
    const ENVELOPE: Envelope;
    type Query;
    type Body;
    type Response;
    /// The response without its envelope.
    type Content;
}

/// What a JSON body wraps its content in. The OpenAPI document needs it, because `ToSchema` gives all `List<T>` the
/// same name.
#[derive(Debug, Clone, Copy)]
pub enum Envelope {
    Plain,
    Vec,
    List,
    Item,
    OptionalItem,
}

pub type OptionalItem<T> = Item<Option<T>>;

/// The query or the body of a route that takes none.
pub enum Absent {}

/// The response of a route that returns a file, a stream or no content.
pub enum NotJson {}

/// Declares routes, each as `Method "path" operation_id(path parameters) query(T) body(T) timeout(D) -> Response;`.
///
/// The query, the body and the timeout are optional.
macro_rules! declare_routes {
    ($(
        $method:ident $path:literal $name:ident($($parameter:ident),*)
        $(query($query:ty))? $(body($body:ty))? $(timeout($timeout:ident))? -> $response:ident $(<$content:ty>)?;
    )+) => {
        pub(super) const TIMEOUTS: &[(&str, &str, std::time::Duration)] =
            &[$($((stringify!($method), $path, $timeout),)?)+];
    $(
        #[doc = concat!("The route `", $path, "`.")]
        #[allow(non_camel_case_types)]
        pub enum $name {}

        impl Route for $name {
            const METHOD: Method = Method::$method;
            const PATH: &'static str = $path;
            type Query = type_or_absent!($($query)?);
            type Body = type_or_absent!($($body)?);
            declare_response!($response $(<$content>)?);
        }

        const _: () = assert!(has_parameters($path, &[$(stringify!($parameter)),*]), "the path has other parameters");

        // Inline, so that only the crates that call a route compile the serializer of its body.
        #[doc = concat!("A request for `", $path, "`.")]
        #[inline]
        pub fn $name(
            $($parameter: &str,)* $(body: &$body)?
        ) -> Request<$response $(<$content>)?, type_or_absent!($($query)?)> {
            Request::new(Method::$method, $path, &[$($parameter),*])$(.json::<$body>(body))?
        }
    )+};
}

#[rustfmt::skip]
macro_rules! type_or_absent {
    () => { Absent };
    ($type:ty) => { $type };
}

macro_rules! declare_response {
    ($envelope:ident<$content:ty>) => {
        const ENVELOPE: Envelope = Envelope::$envelope;
        type Response = $envelope<$content>;
        type Content = $content;
    };
    ($type:ident) => {
        const ENVELOPE: Envelope = Envelope::Plain;
        type Response = $type;
        type Content = $type;
    };
}

use {declare_response, declare_routes, type_or_absent};

/// Whether `names` are the parameters of `path`, in order.
const fn has_parameters(path: &str, mut names: &[&str]) -> bool {
    let mut path = path.as_bytes();
    while let [first, rest @ ..] = path {
        path = rest;
        if *first != b'{' {
            continue;
        }
        let [name, other_names @ ..] = names else { return false };
        names = other_names;
        let mut name = name.as_bytes();
        while let ([expected, name_rest @ ..], [actual, path_rest @ ..]) = (name, path) {
            if *expected != *actual {
                return false;
            }
            name = name_rest;
            path = path_rest;
        }
        if !matches!((name, path), ([], [b'}', ..])) {
            return false;
        }
    }
    names.is_empty()
}

#[cfg(test)]
mod tests {
    use statemachine::Seq;

    use super::*;
    use crate::read::ReadQuery;
    use crate::vm::VmMemory;

    #[test]
    fn parameters_must_match_the_path_in_name_and_order() {
        let path = "/v1/vms/{vm}/nics/{nic}";
        assert!(has_parameters(path, &["vm", "nic"]));
        for names in [&["vm"][..], &["nic", "vm"], &["v", "nic"], &["vm", "nics"], &["vm", "nic", "port"]] {
            assert!(!has_parameters(path, names), "{names:?}");
        }
    }

    #[test]
    fn a_timeout_applies_to_the_routes_that_declare_it() {
        assert_eq!(declared_timeout("GET", &["v1", "repositories", "vault", "ledger"]), Some(STORAGE_TIMEOUT));
        assert_eq!(declared_timeout("GET", &["v1", "reports", "uptime", "csv"]), Some(REPORT_TIMEOUT));
        assert_eq!(declared_timeout("POST", &["v1", "storage"]), Some(STORAGE_TIMEOUT));
        assert_eq!(declared_timeout("GET", &["v1", "storage"]), None);
        assert_eq!(declared_timeout("GET", &["v1", "vms", "web1"]), None);
    }

    #[test]
    fn an_argument_is_one_segment_whatever_it_contains() {
        let request = vms_snapshots_remove("a/{snapshot}", "b").encode().unwrap();
        assert_eq!(request.segments(), ["v1", "vms", "a/{snapshot}", "snapshots", "b"]);
    }

    #[test]
    fn a_query_has_only_the_parameters_that_are_set() {
        let query = ReadQuery { min_seq: Some(Seq(7)), at: Some("3".parse().unwrap()), consistency: None };
        let mut pairs = vms_show("web1").query(&query).encode().unwrap().query;
        pairs.sort();
        assert_eq!(pairs, [("at".to_owned(), "3".to_owned()), ("min_seq".to_owned(), "7".to_owned())]);
    }

    #[test]
    fn an_action_without_arguments_sends_an_empty_object() {
        assert_eq!(vms_pause("web1").encode().unwrap().body.unwrap(), b"{}");
        assert_eq!(vms_memory("web1", &VmMemory { mib: 1 }).encode().unwrap().body.unwrap(), br#"{"mib":1}"#);
        assert_eq!(vms_delete("web1").encode().unwrap().body, None);
    }
}
