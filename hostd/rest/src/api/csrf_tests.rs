use super::*;

const REMOTE: &str = "h1.example:7443";

/// A request over TLS, or on root's socket from a browser through `ssh -L`.
fn request(is_local: bool, method: Method, headers: &[(&str, &str)], body: &'static str) -> Request {
    let host = if is_local { "localhost:8080" } else { REMOTE };
    let mut request = Request::builder().method(method).uri("/v1/vms").header("host", host);
    for (name, value) in headers {
        if *name == "host" {
            request.headers_mut().unwrap().remove("host");
        }
        request = request.header(*name, *value);
    }
    let peer = match is_local {
        true => Peer::Local { uid: 0 },
        false => Peer::Remote { address: "192.0.2.9:4000".parse().unwrap(), host: None },
    };
    request.extension(peer).body(Body::from(body)).unwrap()
}

fn verdict(
    is_local: bool,
    method: Method,
    headers: &[(&str, &str)],
    body: &'static str,
) -> Result<RequestOrigin, String> {
    classify(&request(is_local, method, headers, body)).map_err(|problem| problem.code().to_owned())
}

const COOKIE: (&str, &str) = ("cookie", "theme=dark; __Host-quorate=qra1.AAAA");
const JSON: (&str, &str) = ("content-type", "application/json; charset=utf-8");
const OWN: (&str, &str) = ("sec-fetch-site", "same-origin");

#[test]
fn api_clients_are_unaffected() {
    for is_local in [true, false] {
        // As curl sends it.
        let form = [("content-type", "application/x-www-form-urlencoded"), ("user-agent", "curl/7.88.1")];
        assert_eq!(verdict(is_local, Method::POST, &form, "{}"), Ok(RequestOrigin::ApiClient));
        assert_eq!(verdict(is_local, Method::GET, &[("host", "hostd")], ""), Ok(RequestOrigin::ApiClient));
    }
    let bearer = [("authorization", "Bearer x"), ("origin", "https://grafana.example"), JSON];
    assert_eq!(verdict(false, Method::POST, &bearer, "{}"), Ok(RequestOrigin::ApiClient), "a token is sent on purpose");
}

#[test]
fn cross_site_writes_are_rejected() {
    let sites = ["cross-site", "same-site", "none", "Same-Origin", ""];
    for is_local in [true, false] {
        for method in [Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
            for site in sites {
                let headers = [COOKIE, ("sec-fetch-site", site), JSON];
                assert_eq!(verdict(is_local, method.clone(), &headers, "{}"), Err("cross-site".to_owned()), "{site}");
            }
            assert_eq!(verdict(is_local, method.clone(), &[COOKIE, JSON], "{}"), Err("cross-site".to_owned()));
            assert_eq!(verdict(is_local, method.clone(), &[COOKIE, OWN, JSON], "{}"), Ok(RequestOrigin::SameOrigin));
            assert_eq!(verdict(is_local, method, &[OWN], ""), Ok(RequestOrigin::SameOrigin), "without a body, no type");
        }
        assert_eq!(
            verdict(is_local, Method::GET, &[COOKIE], ""),
            Ok(RequestOrigin::CrossOrigin),
            "it gets no permissions"
        );
    }
    assert_eq!(
        verdict(true, Method::POST, &[("authorization", "Bearer x"), ("origin", "https://a.example")], ""),
        Err("cross-site".to_owned()),
        "a token does not exempt a request on root's socket"
    );
}

#[test]
fn a_browser_sends_json_or_nothing() {
    for kind in ["text/plain", "application/x-www-form-urlencoded", "application/jsonp", ""] {
        let headers = [OWN, ("content-type", kind)];
        assert_eq!(verdict(false, Method::POST, &headers, "{}"), Err("not-json".to_owned()), "{kind}");
    }
    let bearer = [OWN, ("authorization", "Bearer x"), ("content-type", "text/plain")];
    assert_eq!(verdict(false, Method::POST, &bearer, "{}"), Err("not-json".to_owned()));
}

#[test]
fn a_dns_rebinding_name_is_not_same_origin() {
    for (host, expected) in [
        ("localhost:8080", RequestOrigin::SameOrigin),
        ("127.0.0.1", RequestOrigin::SameOrigin),
        ("[::1]:8080", RequestOrigin::SameOrigin),
        ("evil.example:8080", RequestOrigin::CrossOrigin),
        ("localhost.evil.example", RequestOrigin::CrossOrigin),
        ("127.0.0.1.evil.example:8080", RequestOrigin::CrossOrigin),
    ] {
        assert_eq!(verdict(true, Method::GET, &[("host", host), OWN], ""), Ok(expected), "{host}");
    }
    // Over plain HTTP such a page sends no origin headers.
    let quiet = [("host", "evil.example:8080"), ("accept-language", "en")];
    assert_eq!(verdict(true, Method::GET, &quiet, ""), Ok(RequestOrigin::CrossOrigin));
}

#[test]
fn a_websocket_must_be_same_origin() {
    let upgrade =
        |is_local, origin| verdict(is_local, Method::GET, &[COOKIE, ("upgrade", "websocket"), ("origin", origin)], "");
    assert_eq!(upgrade(false, "https://h1.example:7443"), Ok(RequestOrigin::SameOrigin));
    assert_eq!(upgrade(true, "http://localhost:8080"), Ok(RequestOrigin::SameOrigin));
    for origin in
        ["http://h1.example:7443", "https://h1.example", "https://h1.example:9090", "null", "https://evil.example"]
    {
        assert_eq!(upgrade(false, origin), Err("cross-site".to_owned()), "{origin}");
    }
    let odd = [("upgrade", "websocket"), ("origin", "https://h1.example:7443"), ("sec-fetch-site", "same-site")];
    assert_eq!(verdict(false, Method::GET, &odd, ""), Err("cross-site".to_owned()));
}
