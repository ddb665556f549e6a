//! Tests of the `quorate web` proxy.

use futures::stream;

use super::*;

const PORT: u16 = 7480;

fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
    pairs.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
}

#[test]
fn token_is_attached_only_for_the_portal_page() {
    let request = |host, site, method: Method| {
        check_origin_allows_token(PORT, &method, &headers(&[("host", host), ("sec-fetch-site", site)]))
            .map_err(|problem| problem.status)
    };
    for own in ["127.0.0.1:7480", "localhost:7480"] {
        assert_eq!(request(own, "same-origin", Method::GET), Ok(true));
        assert_eq!(request(own, "same-origin", Method::DELETE), Ok(true));
        for other in ["same-site", "cross-site", "none"] {
            assert_eq!(request(own, other, Method::GET), Ok(false), "unauthenticated, like the initial page load");
            assert_eq!(request(own, other, Method::POST), Err(403));
        }
    }
    for other in ["evil.example:7480", "localhost:7481", "localhost", ""] {
        assert_eq!(request(other, "same-origin", Method::GET), Err(403), "{other}");
    }
    assert_eq!(
        check_origin_allows_token(PORT, &Method::POST, &headers(&[("host", "localhost:7480")])).map_err(|it| it.status),
        Err(403)
    );
}

#[test]
fn websocket_gets_the_token_only_from_the_same_origin() {
    let request = |host, origin, site: Option<&'static str>| {
        let fetch_site = site.map(|site| ("sec-fetch-site", site));
        let sent = [("host", host), ("origin", origin), ("upgrade", "WebSocket")].into_iter().chain(fetch_site);
        check_origin_allows_token(PORT, &Method::GET, &headers(&sent.collect::<Vec<_>>()))
            .map_err(|problem| problem.status)
    };
    let own = "127.0.0.1:7480";
    assert_eq!(request(own, "http://127.0.0.1:7480", None), Ok(true), "a browser without Sec-Fetch-Site");
    assert_eq!(request("localhost:7480", "http://localhost:7480", Some("same-origin")), Ok(true));
    for other in
        ["http://127.0.0.1:7481", "http://localhost:7480", "https://127.0.0.1:7480", "http://evil.example", "null", ""]
    {
        assert_eq!(request(own, other, None), Err(403), "{other}");
    }
    assert_eq!(request(own, "http://127.0.0.1:7480", Some("same-site")), Err(403));
    assert_eq!(request("evil.example:7480", "http://evil.example:7480", None), Err(403));
}

#[test]
fn a_browser_gives_hosts_no_credentials_and_gets_none() {
    let sent = headers(&[
        ("host", "localhost:7480"),
        ("cookie", "a=b"),
        ("authorization", "Bearer x"),
        ("accept", "text/html"),
        ("idempotency-key", "k"),
        ("connection", "keep-alive"),
    ]);
    assert_eq!(forwarded_headers(&sent), headers(&[("accept", "text/html"), ("idempotency-key", "k")]));
    assert_eq!(forwarded_headers(&headers(&[("set-cookie", "a=b")])), HeaderMap::new());
}

#[tokio::test(start_paused = true)]
async fn a_silent_stream_ends_and_its_host_counts_as_lost() {
    let chunks = |pause: Duration| {
        let chunks = stream::unfold(0, move |count| async move {
            tokio::time::sleep(pause).await;
            (count < 3).then_some((Ok::<_, io::Error>(Bytes::from_static(b": ok\n")), count + 1))
        });
        chunks.boxed()
    };
    for (pause, expected) in [(IDLE_TIMEOUT / 2, (3, false)), (IDLE_TIMEOUT * 2, (0, true))] {
        let is_lost = std::cell::Cell::new(false);
        let received = with_idle_timeout(chunks(pause), || is_lost.set(true)).count().await;
        assert_eq!((received, is_lost.get()), expected);
    }
}
