//! OpenID Connect: the authorization code flow with PKCE.
//!
//! Hosts store no state for a sign-in in progress, so any host can complete it. The page keeps one secret, the
//! verifier, from which the challenge, state and nonce are derived. An intercepted code is useless without it.

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use common::causes::error_chain;
use hostd_api::SecretText;
use hostd_api::session::{OidcSignIn, OidcStarted};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk};
use jsonwebtoken::{Algorithm, DecodingKey, Header, Validation};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Client, RequestBuilder, StatusCode, Url};
use rustls::ClientConfig;
use serde::Deserialize;
use serde_json::Value;
use statemachine::state::OidcProvider;

use super::DirectoryUser;
use crate::trust;

const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
const RESPONSE_MAX_BYTES: usize = 1 << 20;
/// A client's id and secret are encoded as in a form before they go into their header (RFC 6749, 2.3.1).
const FORM_ENCODE_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The provider's discovery document.
#[derive(Deserialize)]
struct Metadata {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// Completes `provider` from its discovery document.
pub(super) async fn discover(provider: &mut OidcProvider, tls: ClientConfig) -> Result<(), String> {
    let metadata = fetch_metadata(&trust::https_client(tls)?, &provider.issuer).await?;
    provider.authorization_endpoint = parse_https_url(&metadata.authorization_endpoint)?.into();
    provider.issuer = metadata.issuer;
    Ok(())
}

/// Returns the authorization URL, and the values that the browser keeps until the redirect.
pub fn start(provider: &OidcProvider, redirect_uri: &str) -> Result<OidcStarted, String> {
    let verifier = SecretText::new(URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()));
    let (mut url, state) =
        (parse_https_url(&provider.authorization_endpoint)?, derive_from_verifier("state", &verifier));
    let scopes = provider.scopes.as_deref().unwrap_or("profile email").split([' ', ',']);
    let scopes: Vec<&str> = ["openid"].into_iter().chain(scopes.filter(|it| !["", "openid"].contains(it))).collect();
    url.query_pairs_mut().extend_pairs([
        ("response_type", "code"),
        ("client_id", &provider.client_id),
        ("redirect_uri", redirect_uri),
        ("scope", &scopes.join(" ")),
        ("state", &state),
        ("nonce", &derive_from_verifier("nonce", &verifier)),
        ("code_challenge", &derive_from_verifier("", &verifier)),
        ("code_challenge_method", "S256"),
    ]);
    Ok(OidcStarted { url: url.into(), state, verifier })
}

pub(super) async fn authenticate(
    provider: &OidcProvider,
    tls: ClientConfig,
    secret: Option<SecretText>,
    sign_in: &OidcSignIn,
) -> Result<DirectoryUser, String> {
    let client = trust::https_client(tls)?;
    let metadata = fetch_metadata(&client, &provider.issuer).await?;
    let tokens = fetch_json(token_request(&client, provider, &metadata, secret.as_ref(), sign_in)?).await?;
    let id_token = tokens["id_token"].as_str().ok_or("it returned no ID token")?;
    let header = jsonwebtoken::decode_header(id_token).map_err(token_error)?;
    let key = match header.alg {
        // OpenID Connect Core 10.1: the key of a MAC is the client secret.
        Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => {
            let secret = secret.as_ref().map(SecretText::expose).filter(|secret| !secret.is_empty());
            let missing = "it signs ID tokens with the client secret; set the directory with --secret-file";
            DecodingKey::from_secret(secret.ok_or(missing)?.as_bytes()).map_err(token_error)?
        }
        _ => public_key(&header, &fetch_json(client.get(parse_https_url(&metadata.jwks_uri)?)).await?)?,
    };
    let claims = verify_id_token(provider, id_token, header.alg, &key, &sign_in.verifier)?;
    let has_all_claims =
        [user_claim(provider), groups_claim(provider)].iter().all(|name| claim(&claims, name).is_some());
    let userinfo = match (&metadata.userinfo_endpoint, tokens["access_token"].as_str()) {
        (Some(url), Some(token)) if !has_all_claims => {
            match send(client.get(parse_https_url(url)?).bearer_auth(token)).await? {
                (StatusCode::BAD_REQUEST | StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, rejected) => rejected,
                // An outage must not strip the user's tokens of their groups.
                (_, other) => Ok(other?),
            }
        }
        _ => Ok(Value::Null),
    };
    match userinfo {
        Ok(userinfo) => user_from_claims(provider, &claims, &userinfo),
        // AD FS rejects userinfo requests with the access token of a client application.
        Err(why) => {
            let mut directory_user =
                user_from_claims(provider, &claims, &Value::Null).map_err(|missing| format!("{missing}; {why}"))?;
            let name = groups_claim(provider);
            let next_step = "add the claim to the ID token, or grant the user a role by name";
            directory_user.groups =
                directory_user.groups.and(Err(format!("its ID token has no {name} claim, and {why}; {next_step}")));
            Ok(directory_user)
        }
    }
}

/// The request that exchanges a code for tokens.
fn token_request(
    client: &Client,
    provider: &OidcProvider,
    metadata: &Metadata,
    secret: Option<&SecretText>,
    sign_in: &OidcSignIn,
) -> Result<RequestBuilder, String> {
    let mut request = client.post(parse_https_url(&metadata.token_endpoint)?);
    let mut form = vec![
        ("grant_type", "authorization_code"),
        ("code", sign_in.code.expose()),
        ("redirect_uri", &sign_in.redirect_uri),
        ("code_verifier", sign_in.verifier.expose()),
    ];
    let methods = metadata.token_endpoint_auth_methods_supported.as_ref();
    let supports_basic_auth = methods.is_none_or(|methods| methods.iter().any(|it| it == "client_secret_basic"));
    match secret.map(SecretText::expose) {
        Some(secret) if supports_basic_auth => {
            let [id, secret] =
                [provider.client_id.as_str(), secret].map(|text| utf8_percent_encode(text, FORM_ENCODE_SET));
            request = request.basic_auth(id, Some(secret));
        }
        secret => {
            form.push(("client_id", &provider.client_id));
            form.extend(secret.map(|secret| ("client_secret", secret)));
        }
    }
    Ok(request.form(&form))
}

fn public_key(header: &Header, keys: &Value) -> Result<DecodingKey, String> {
    // A key set may have unknown key types, so each key is parsed alone. A published symmetric key proves nothing.
    let keys = keys["keys"].as_array().into_iter().flatten().filter_map(|key| Jwk::deserialize(key).ok());
    let mut keys =
        keys.filter(|key| !matches!(key.algorithm, AlgorithmParameters::OctetKey(_) | AlgorithmParameters::Other(_)));
    let key = keys.find(|key| header.kid.is_none() || key.common.key_id == header.kid);
    DecodingKey::from_jwk(&key.ok_or("its ID token is signed by none of its keys")?).map_err(token_error)
}

/// Validates an ID token for this client and this sign-in (OpenID Connect Core 3.1.3.7), and returns its claims.
fn verify_id_token(
    provider: &OidcProvider,
    id_token: &str,
    algorithm: Algorithm,
    key: &DecodingKey,
    verifier: &SecretText,
) -> Result<Value, String> {
    let mut validation = Validation::new(algorithm);
    validation.set_issuer(&[&provider.issuer]);
    validation.set_audience(&[&provider.client_id]);
    validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
    validation.validate_nbf = true;
    let claims = jsonwebtoken::decode::<Value>(id_token, key, &validation).map_err(token_error)?.claims;
    let has_other_audience = claims["aud"].as_array().into_iter().flatten().any(|it| *it != provider.client_id);
    let is_for_this_client = claims.get("azp").map_or(!has_other_audience, |party| *party == provider.client_id);
    if !is_for_this_client {
        return Err("its ID token is invalid: it is also for another client, and its azp is not this one".to_owned());
    }
    // Users are keyed by the subject, so all users with an empty one would be the same.
    if claims["sub"].as_str().is_none_or(str::is_empty) {
        return Err("its ID token is invalid: its sub claim is empty".to_owned());
    }
    match claims["nonce"] == derive_from_verifier("nonce", verifier) {
        true => Ok(claims),
        false => Err("its ID token belongs to another sign-in".to_owned()),
    }
}

fn token_error(error: jsonwebtoken::errors::Error) -> String {
    let why = match error.kind() {
        ErrorKind::InvalidSignature => "it is not signed by the key that it names",
        ErrorKind::InvalidIssuer => "it is from another issuer",
        ErrorKind::InvalidAudience => "it is for another client",
        ErrorKind::ExpiredSignature => "it has expired; compare the clocks of the provider and the hosts",
        ErrorKind::ImmatureSignature => "it is not valid yet; compare the clocks of the provider and the hosts",
        _ => &error.to_string(),
    };
    format!("its ID token is invalid: {why}")
}

/// `more` is the userinfo response, which supplies claims that the ID token lacks.
fn user_from_claims(provider: &OidcProvider, claims: &Value, userinfo: &Value) -> Result<DirectoryUser, String> {
    let find_claim =
        |name: &str| claim(claims, name).or_else(|| claim(userinfo, name).filter(|_| userinfo["sub"] == claims["sub"]));
    let text = |name: &str| find_claim(name).and_then(Value::as_str).map(str::to_owned);
    let name_claim = user_claim(provider);
    let name = text(name_claim)
        .ok_or_else(|| format!("it did not return the {name_claim} claim; an administrator must set --user-claim"))?;
    if name_claim == "email" && !find_claim("email_verified").is_some_and(|it| *it == true || *it == "true") {
        return Err(format!("it has not verified the address {name}"));
    }
    let group_claim = groups_claim(provider);
    let groups = match find_claim(group_claim) {
        Some(Value::Array(groups)) => Ok(groups.iter().filter_map(Value::as_str).map(str::to_owned).collect()),
        // Entra ID refers to its Graph API instead of listing more than 200 groups.
        None if claims["_claim_names"].get(group_claim).is_some() => Err(format!(
            "its ID token leaves out the {group_claim} claim, because the user is in too many groups (group overage); let the \
             provider send only the groups assigned to the application, or grant the user a role by name"
        )),
        _ => Ok(text(group_claim).into_iter().collect()),
    };
    let (subject, full_name) = (text("sub").unwrap_or_default(), text("name").unwrap_or_default());
    Ok(DirectoryUser { name, subject, id_filter: None, full_name, groups })
}

/// Looks up a claim by its name, or by a path like `realm_access.roles`.
fn claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| name.split('.').try_fold(claims, |parent, part| parent.get(part)))
}

fn user_claim(provider: &OidcProvider) -> &str {
    provider.user_claim.as_deref().unwrap_or("preferred_username")
}

fn groups_claim(provider: &OidcProvider) -> &str {
    provider.groups_claim.as_deref().unwrap_or("groups")
}

/// Derives a value from the verifier. An empty `purpose` gives the PKCE challenge.
fn derive_from_verifier(purpose: &str, verifier: &SecretText) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, format!("{purpose}{}", verifier.expose()).as_bytes()))
}

/// Fetches the discovery document. `issuer` may have a trailing slash, or be the URL of the document itself.
async fn fetch_metadata(client: &Client, issuer: &str) -> Result<Metadata, String> {
    let issuer = issuer.trim().trim_end_matches(DISCOVERY_PATH).trim_end_matches('/');
    let document = fetch_json(client.get(parse_https_url(&format!("{issuer}{DISCOVERY_PATH}"))?)).await?;
    let metadata =
        Metadata::deserialize(&document).map_err(|error| format!("{issuer} is not an OpenID provider: {error}"))?;
    match metadata.issuer.trim_end_matches('/') == issuer {
        true => Ok(metadata),
        false => Err(format!("it reports its issuer as {}; use that as --issuer", metadata.issuer)),
    }
}

fn parse_https_url(url: &str) -> Result<Url, String> {
    Url::parse(url).ok().filter(|url| url.scheme() == "https").ok_or_else(|| format!("{url} is not an https:// URL"))
}

async fn fetch_json(request: RequestBuilder) -> Result<Value, String> {
    send(request).await?.1
}

/// The status of the response, and its JSON object or the error that it reports.
async fn send(request: RequestBuilder) -> Result<(StatusCode, Result<Value, String>), String> {
    let connection_error = |error: reqwest::Error| trust::explain_connection_error(error_chain(&error));
    let (mut response, mut body) = (request.send().await.map_err(connection_error)?, Vec::new());
    while let Some(chunk) = response.chunk().await.map_err(connection_error)? {
        body.extend_from_slice(&chunk);
        if body.len() > RESPONSE_MAX_BYTES {
            return Err(format!("the response from {} is larger than {RESPONSE_MAX_BYTES} bytes", response.url()));
        }
    }
    let document: Value = serde_json::from_slice(&body).unwrap_or_default();
    if response.status().is_success() && document.is_object() {
        return Ok((response.status(), Ok(document)));
    }
    // Not its `error_description`, in which some providers repeat the code.
    let why = document["error"].as_str().unwrap_or("a body that is not OpenID Connect");
    Ok((response.status(), Err(format!("{} returned {} with {why}", response.url(), response.status()))))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn provider(user_claim: &str, groups_claim: &str) -> OidcProvider {
        OidcProvider {
            issuer: "https://id.example".to_owned(),
            client_id: "quorate".to_owned(),
            scopes: None,
            user_claim: Some(user_claim.to_owned()),
            groups_claim: Some(groups_claim.to_owned()),
            authorization_endpoint: String::new(),
        }
    }

    #[test]
    fn claims_are_found_where_providers_put_them() {
        let claims = json!({"sub": "1", "upn": "ann", "realm": {"roles": ["a", 7]}, "https://x.example/g": "b"});
        let groups = |name: &str, userinfo: Value| {
            user_from_claims(&provider("upn", name), &claims, &userinfo).unwrap().groups.unwrap()
        };
        assert_eq!(groups("realm.roles", Value::Null), ["a"]);
        assert_eq!(groups("https://x.example/g", Value::Null), ["b"]);
        assert_eq!(groups("groups", json!({"sub": "1", "groups": ["c"]})), ["c"]);
        assert!(groups("groups", json!({"sub": "2", "groups": ["c"]})).is_empty(), "those are another user's groups");
    }

    #[test]
    fn an_unverified_email_address_is_rejected() {
        let named =
            |claims| user_from_claims(&provider("email", "groups"), &claims, &Value::Null).map(|person| person.name);
        assert_eq!(named(json!({"email": "a@x", "email_verified": true})).as_deref(), Ok("a@x"));
        assert!(named(json!({"email": "a@x", "email_verified": false})).unwrap_err().contains("not verified"));
        assert!(named(json!({"email": "a@x"})).unwrap_err().contains("not verified"));
        assert!(named(json!({})).unwrap_err().contains("--user-claim"));
    }
}
