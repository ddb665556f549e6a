//! Serves the web portal's files, as bundled by `make build`. They contain no secrets, so they need no authentication.

use std::borrow::Cow;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};

use super::Process;

const PORTAL_PAGE: &str = "index.html";
/// The serial and graphical consoles are separate documents, selected by the first path segment, so that the CSP
/// exceptions for their libraries apply only there.
const CONSOLE_PAGE: &str = "console.html";
const GRAPHICAL_CONSOLE_PAGE: &str = "screen.html";
/// Files below this path have content-hashed names.
const ASSETS_PREFIX: &str = "assets/";
/// Suffix of a file's Brotli-compressed copy, which every browser accepts over TLS and from localhost.
const BROTLI_SUFFIX: &str = ".br";

const NO_PORTAL_MESSAGE: &str = "This hostd was built without its web portal.\n\n\
    Build it with `make build` or `make package`, which need Node.js 26 or newer, or install the package.\n\
    `quorate` and the API, described by /v1/openapi.json, do all that the portal does.\n";

const SECURITY_HEADERS: [(HeaderName, &str); 5] = [
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// The Content Security Policy: no external or inline resources, and no framing.
fn content_security_policy(name: &str) -> String {
    // xterm.js injects styles into its page, and noVNC draws the mouse pointer as a data URL.
    let (styles, images) = match name {
        CONSOLE_PAGE => (" 'unsafe-inline'", ""),
        GRAPHICAL_CONSOLE_PAGE => ("", " data:"),
        _ => ("", ""),
    };
    format!(
        "default-src 'none'; script-src 'self'; style-src 'self'{styles}; font-src 'self'; img-src 'self'{images}; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )
}

/// The response with a portal file. `None` if the request is not for the portal.
pub(crate) fn serve_file(process: &dyn Process, request: &Request) -> Option<Response> {
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        return None;
    }
    let embedded = |name: &str| process.portal_file(name);
    let mut response = file_response(&embedded, request.uri().path(), request.headers())?;
    for (name, value) in SECURITY_HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Some(response)
}

type FileContent = Cow<'static, [u8]>;

fn file_response(load_file: &dyn Fn(&str) -> Option<FileContent>, path: &str, headers: &HeaderMap) -> Option<Response> {
    let requested = path.trim_start_matches('/');
    // Browser navigation accepts HTML and gets the portal. Other clients get a 404.
    let is_page = path == "/"
        || accepts(headers, header::ACCEPT, "text/html")
            && !requested.starts_with("v1/")
            && !requested.starts_with(ASSETS_PREFIX);
    let (name, data) = match load_file(requested).filter(|_| !requested.is_empty()) {
        Some(data) => (requested, data),
        None if is_page => {
            let page = match requested.split('/').next() {
                Some("console") => CONSOLE_PAGE,
                Some("screen") => GRAPHICAL_CONSOLE_PAGE,
                _ => PORTAL_PAGE,
            };
            match load_file(page) {
                Some(data) => (page, data),
                None => return Some((StatusCode::NOT_FOUND, NO_PORTAL_MESSAGE).into_response()),
            }
        }
        None => return None,
    };
    let compressed = load_file(&format!("{name}{BROTLI_SUFFIX}"));
    let vary = compressed.as_ref().map(|_| (header::VARY, "accept-encoding"));
    let compressed = compressed.filter(|_| accepts(headers, header::ACCEPT_ENCODING, "br"));
    let encoding = compressed.as_ref().map(|_| (header::CONTENT_ENCODING, "br"));
    let caching = if name.starts_with(ASSETS_PREFIX) { "public, max-age=31536000, immutable" } else { "no-cache" };
    let headers = [(header::CONTENT_TYPE, content_type(name)), (header::CACHE_CONTROL, caching)];
    let mut headers: HeaderMap = headers
        .into_iter()
        .chain(vary)
        .chain(encoding)
        .map(|(name, value)| (name, HeaderValue::from_static(value)))
        .collect();
    headers.extend(
        HeaderValue::try_from(content_security_policy(name)).map(|policy| (header::CONTENT_SECURITY_POLICY, policy)),
    );
    Some((headers, Body::from(compressed.unwrap_or(data))).into_response())
}

pub(crate) fn accepts(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split([',', ';'])).any(|it| it.trim() == token)
}

/// The content type of a file. Browsers do not sniff it, because of `nosniff`.
fn content_type(name: &str) -> &'static str {
    match name.rsplit('.').next().unwrap_or_default() {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "txt" => "text/plain; charset=utf-8",
        "json" | "map" => "application/json",
        "webmanifest" => "application/manifest+json",
        "svg" => "image/svg+xml",
        "png" => "image/png",
        "ico" => "image/x-icon",
        "woff2" => "font/woff2",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn built(name: &str) -> Option<FileContent> {
        let files = [
            ("index.html", "<p>"),
            ("console.html", "<p>"),
            ("screen.html", "<p>"),
            ("assets/app-1a.js", "let a"),
            ("assets/app-1a.js.br", "br"),
            ("icon.svg", "<svg>"),
        ];
        let found = files.into_iter().find(|(known, _)| *known == name);
        found.map(|(_, data)| Cow::Borrowed(data.as_bytes()))
    }

    fn fetch(path: &str, headers: &[(HeaderName, &'static str)]) -> Option<HeaderMap> {
        let headers = headers.iter().map(|(name, value)| (name.clone(), HeaderValue::from_static(value))).collect();
        file_response(&built, path, &headers).map(|response| response.headers().clone())
    }

    #[test]
    fn only_browsers_get_the_page_on_every_path() {
        let browser = [(header::ACCEPT, "text/html,application/xhtml+xml;q=0.9,*/*;q=0.8")];
        for path in ["/", "/vms/web1", "/vms/web.example.com", "/index.html"] {
            let headers = fetch(path, &browser).unwrap();
            assert_eq!(
                (&headers[header::CONTENT_TYPE], &headers[header::CACHE_CONTROL]),
                (&HeaderValue::from_static("text/html; charset=utf-8"), &HeaderValue::from_static("no-cache")),
                "{path}"
            );
        }
        assert!(fetch("/vms/web1", &[(header::ACCEPT, "*/*")]).is_none());
        assert!(fetch("/v1/cats", &browser).is_none() && fetch("/assets/old.js", &browser).is_none());
        assert!(fetch("/../etc/passwd", &[]).is_none());
    }

    #[test]
    fn csp_exceptions_apply_only_to_the_consoles() {
        let browser = [(header::ACCEPT, "text/html")];
        let allowed = |path: &str| {
            let headers = fetch(path, &browser).unwrap();
            let policy = headers[header::CONTENT_SECURITY_POLICY].to_str().unwrap().to_owned();
            assert!(policy.contains("script-src 'self';") && policy.contains("frame-ancestors 'none'"), "{path}");
            (policy.contains("style-src 'self' 'unsafe-inline';"), policy.contains("img-src 'self' data:;"))
        };
        for console in ["/console/web1", "/console/%EC%84%9C%EB%B2%84", "/console.html"] {
            assert_eq!(allowed(console), (true, false), "{console}");
        }
        assert_eq!(allowed("/screen/web1"), (false, true));
        for other in ["/", "/vms/console", "/consoles/web1", "/icon.svg"] {
            assert_eq!(allowed(other), (false, false), "{other}");
        }
    }

    #[test]
    fn assets_are_cacheable_and_compressed_if_accepted() {
        let headers = fetch("/assets/app-1a.js", &[(header::ACCEPT_ENCODING, "gzip, deflate, br, zstd")]).unwrap();
        assert_eq!(
            (&headers[header::CONTENT_ENCODING], &headers[header::VARY]),
            (&HeaderValue::from_static("br"), &HeaderValue::from_static("accept-encoding"))
        );
        assert!(headers[header::CACHE_CONTROL].to_str().unwrap().contains("immutable"));
        assert_eq!(headers[header::CONTENT_TYPE], "text/javascript; charset=utf-8");
        let headers = fetch("/assets/app-1a.js", &[(header::ACCEPT_ENCODING, "gzip")]).unwrap();
        assert!(headers.get(header::CONTENT_ENCODING).is_none() && headers.contains_key(header::VARY));
        assert!(fetch("/icon.svg", &[]).unwrap().get(header::VARY).is_none());
    }

    #[test]
    fn a_missing_portal_explains_how_to_build_it() {
        let response = file_response(&|_| None, "/", &HeaderMap::new()).unwrap();
        assert_eq!(response.status(), StatusCode::NOT_FOUND);
        assert!(
            NO_PORTAL_MESSAGE.contains("make build")
                && response.headers()[header::CONTENT_TYPE] == "text/plain; charset=utf-8"
        );
    }
}
