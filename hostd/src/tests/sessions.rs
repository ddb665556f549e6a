//! Browsers over a real single-host site.

use axum::body::Body;
use axum::http::{Method, Request, StatusCode, header};
use serde_json::Value;

use crate::test_host::{TestHost, TestResponse, anonymous_peer, problem_message, root_peer};

const OWN_PAGE: (&str, &str) = ("sec-fetch-site", "same-origin");
const JSON: (&str, &str) = ("content-type", "application/json");

/// Signs in as the portal does, and returns the session cookie.
async fn sign_in(host: &TestHost, secret: &str) -> Result<String, TestResponse> {
    let body = serde_json::json!({ "secret": secret }).to_string();
    let request = Request::post("/v1/session").header(OWN_PAGE.0, OWN_PAGE.1).header(JSON.0, JSON.1);
    let response = host.send(anonymous_peer(), request.body(Body::from(body)).unwrap()).await;
    let status = response.status();
    let cookie = response.headers().get(header::SET_COOKIE).map(|value| value.to_str().unwrap().to_owned());
    let bytes = axum::body::to_bytes(response.into_body(), 1 << 16).await.unwrap();
    cookie.ok_or_else(|| (status, serde_json::from_slice(&bytes).unwrap()))
}

/// The secret in a new link.
async fn link(host: &TestHost) -> String {
    let (status, link) = host.post("/v1/session/link", "").await;
    assert_eq!(status, StatusCode::OK, "{link}");
    let (page, secret) = link["url"].as_str().unwrap().split_once("#signin=").unwrap();
    assert_eq!(page, format!("https://{}/", host.address()));
    secret.to_owned()
}

fn pair(cookie: &str) -> &str {
    cookie.split(';').next().unwrap()
}

async fn call_with_cookie(host: &TestHost, cookie: &str, method: Method, path: &str, body: &str) -> TestResponse {
    host.request(anonymous_peer(), method, path, &[OWN_PAGE, JSON, ("cookie", pair(cookie))], body).await
}

#[tokio::test]
async fn a_link_signs_one_browser_in_until_it_signs_out() {
    let host = TestHost::with_new_site("h1").await;
    let secret = link(&host).await;
    let cookie = sign_in(&host, &secret).await.unwrap();
    let expected = "Path=/; Max-Age=43";
    assert!(cookie.starts_with("__Host-quorate=qra1.") && cookie.contains(expected), "{cookie}");
    assert!(cookie.ends_with("; Secure; HttpOnly; SameSite=Strict"), "{cookie}");
    let rejected = sign_in(&host, &secret).await.unwrap_err();
    assert_eq!((rejected.0, problem_message(&rejected).contains("quorate web")), (StatusCode::UNAUTHORIZED, true));

    let (_, session) = call_with_cookie(&host, &cookie, Method::GET, "/v1/session", "").await;
    assert_eq!((&session["name"], &session["purpose"]), (&"root on h1".into(), &"admin".into()));
    assert_eq!(session["can_sign_out"], true);
    let (status, created) =
        call_with_cookie(&host, &cookie, Method::POST, "/v1/vms", r#"{"name":"a","spec":{"kernel":"/images/k"}}"#)
            .await;
    assert_eq!(status, StatusCode::OK, "{created}");
    let (_, events) = host.get("/v1/events?follow=false&from=oldest&kind=VmDefined,SignedIn").await;
    let events = events.as_str().unwrap();
    let count_lines = |text: &str| events.lines().filter(|line| line.contains(text)).count();
    let (_, tokens) = host.get("/v1/tokens").await;
    let token = &tokens["items"][0];
    assert_eq!(
        (count_lines(&format!(r#""actor":"token/{}""#, token["id"])), count_lines(r#""address":"192.0.2.1""#)),
        (1, 1)
    );
    assert_eq!((count_lines(r#""actor":"root@host/1""#), count_lines("secret")), (1, 0), "{events}");
    assert_eq!(token["signed_in_by"], serde_json::json!({ "root": 1 }));

    assert_eq!(call_with_cookie(&host, &cookie, Method::DELETE, "/v1/session", "").await.0, StatusCode::NO_CONTENT);
    let rejected = call_with_cookie(&host, &cookie, Method::GET, "/v1/session", "").await;
    assert_eq!((rejected.0, problem_message(&rejected).contains("sign in again")), (StatusCode::UNAUTHORIZED, true));
}

#[tokio::test]
async fn an_api_token_signs_in_and_takes_its_browsers_with_it() {
    let host = TestHost::with_new_site("h1").await;
    let viewer = host.create_token("viewer", 60_000).await;
    let [one, other] = [sign_in(&host, &viewer).await.unwrap(), sign_in(&host, &format!(" {viewer}\n")).await.unwrap()];
    assert_eq!(call_with_cookie(&host, &one, Method::GET, "/v1/vms", "").await.0, StatusCode::OK);
    assert_eq!(call_with_cookie(&host, &one, Method::DELETE, "/v1/vms/a", "").await.0, StatusCode::FORBIDDEN);
    assert_eq!(call_with_cookie(&host, &one, Method::DELETE, "/v1/session", "").await.0, StatusCode::NO_CONTENT);
    assert_eq!(call_with_cookie(&host, &one, Method::GET, "/v1/vms", "").await.0, StatusCode::UNAUTHORIZED);
    assert_eq!(call_with_cookie(&host, &other, Method::GET, "/v1/vms", "").await.0, StatusCode::OK);

    let (_, tokens) = host.get("/v1/tokens").await;
    host.delete(&format!("/v1/tokens/{}", tokens["items"][0]["id"])).await;
    assert_eq!(call_with_cookie(&host, &other, Method::GET, "/v1/vms", "").await.0, StatusCode::UNAUTHORIZED);
    let rejected = sign_in(&host, &viewer).await.unwrap_err();
    assert!(problem_message(&rejected).contains("revoked"), "{rejected:?}");
    let join = host.create_token("join", 60_000).await;
    assert!(problem_message(&sign_in(&host, &join).await.unwrap_err()).contains("join token"));
}

#[tokio::test]
async fn root_and_token_callers_are_not_browser_sessions() {
    let host = TestHost::with_new_site("h1").await;
    let (_, own) = host.get("/v1/session").await;
    assert_eq!(own, serde_json::json!({ "name": "root on h1", "purpose": "admin", "can_sign_out": false }));
    let bearer = format!("Bearer {}", host.create_token("viewer", 60_000).await);
    let by_token = [("authorization", bearer.as_str())];
    let (_, shown) = host.request(anonymous_peer(), Method::GET, "/v1/session", &by_token, "").await;
    assert_eq!((&shown["purpose"], &shown["can_sign_out"]), (&"viewer".into(), &false.into()));
    for (peer, headers) in [(anonymous_peer(), &by_token[..]), (root_peer(), &[])] {
        let rejected = host.request(peer, Method::DELETE, "/v1/session", headers, "").await;
        assert!(problem_message(&rejected).contains("the caller has no browser session"), "{rejected:?}");
    }
    let rejected = host.request(anonymous_peer(), Method::POST, "/v1/session/link", &by_token, "").await;
    assert_eq!(rejected.0, StatusCode::FORBIDDEN, "only root may create links");
}

#[tokio::test]
async fn repeated_guesses_are_rate_limited() {
    let host = TestHost::with_new_site("h1").await;
    for _ in 0..10 {
        assert_eq!(sign_in(&host, "guess").await.unwrap_err().0, StatusCode::UNAUTHORIZED);
    }
    let rejected = sign_in(&host, &link(&host).await).await.unwrap_err();
    assert_eq!((rejected.0, problem_message(&rejected).contains("wait ")), (StatusCode::TOO_MANY_REQUESTS, true));
}

/// The method and path of each write operation in the OpenAPI document.
async fn changes(host: &TestHost) -> Vec<(Method, String)> {
    let (_, description) = host.get("/v1/openapi.json").await;
    let paths = description["paths"].as_object().unwrap().iter();
    let operations = paths.flat_map(|(path, item)| item.as_object().unwrap().keys().map(move |method| (method, path)));
    let operations =
        operations.map(|(method, path)| (method.to_uppercase().parse().unwrap(), path.replace(['{', '}'], "")));
    operations.filter(|(method, _)| *method != Method::GET).collect()
}

#[tokio::test]
async fn cross_site_writes_are_rejected() {
    let host = TestHost::with_new_site("h1").await;
    let cookie = sign_in(&host, &link(&host).await).await.unwrap();
    let changes = changes(&host).await;
    assert!(changes.len() >= 40, "{}", changes.len());
    let signed_in = ("cookie", pair(&cookie));
    let elsewhere = [
        (root_peer(), vec![("host", "localhost:8080"), ("sec-fetch-site", "cross-site")]),
        (root_peer(), vec![("host", "evil.example"), OWN_PAGE]),
        (anonymous_peer(), vec![signed_in]),
        (anonymous_peer(), vec![signed_in, ("sec-fetch-site", "same-site"), ("origin", "https://h1.example:9090")]),
    ];
    for (method, path) in &changes {
        for (peer, headers) in &elsewhere {
            let rejected = host.request(*peer, method.clone(), path, &[&headers[..], &[JSON]].concat(), "{}").await;
            assert_eq!(
                rejected.1["type"], "urn:quorate:problem:cross-site",
                "{method} {path} {headers:?}: {rejected:?}"
            );
        }
        // Anonymous, so nothing is changed. The CSRF check must not reject the portal's own page.
        let own = host.request(anonymous_peer(), method.clone(), path, &[OWN_PAGE, JSON], "{}").await;
        assert_ne!(own.1["type"], "urn:quorate:problem:cross-site", "{method} {path}");
        let form = host.request(anonymous_peer(), method.clone(), path, &[OWN_PAGE, signed_in], "{}").await;
        assert_eq!(form.0, StatusCode::UNSUPPORTED_MEDIA_TYPE, "{method} {path}");
    }
}

#[tokio::test]
async fn cross_site_reads_are_rejected() {
    let host = TestHost::with_new_site("h1").await;
    let cookie = sign_in(&host, &link(&host).await).await.unwrap();
    for (peer, headers) in [
        (anonymous_peer(), vec![("cookie", pair(&cookie))]),
        (anonymous_peer(), vec![("cookie", pair(&cookie)), ("sec-fetch-site", "same-site")]),
        (root_peer(), vec![("host", "evil.example:8080"), ("accept-language", "en")]),
    ] {
        for path in ["/v1/vms", "/v1/events", "/v1/session", "/v1/status", "/metrics"] {
            let rejected = host.request(peer, Method::GET, path, &headers, "").await;
            assert_eq!(rejected.1["type"], "urn:quorate:problem:cross-site", "{path} {headers:?}: {rejected:?}");
        }
    }
    let (status, _): (_, Value) = host.request(root_peer(), Method::GET, "/v1/vms", &[("host", "hostd")], "").await;
    assert_eq!(status, StatusCode::OK, "API clients are not subject to the CSRF check");
}
