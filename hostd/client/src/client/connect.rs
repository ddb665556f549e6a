//! The endpoints of hostd, with their TLS trust and credentials.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hostd_api::{ApiToken, SecretText, token_text};
use reqwest::{Certificate, Method, RequestBuilder, Url};

use super::error::ClientError;
use super::forward::ForwardedRequest;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Size limit of the CA and token files. A larger file is the wrong file.
const FILE_MAX_BYTES: usize = 1 << 20;

/// Where to find hostd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Options {
    /// Root on a host of the site.
    Socket(PathBuf),
    /// Any client with an API token.
    Servers {
        /// `https://host:7443`, tried in this order.
        urls: Vec<String>,
        /// The trusted CA certificates in PEM form: the site's CA, or that of the site certificate.
        ca_file: PathBuf,
        /// A file with the text of an API token.
        token_file: PathBuf,
    },
}

/// One socket or server at which hostd may be reached.
#[derive(Clone)]
pub struct Endpoint {
    http: reqwest::Client,
    base_url: Url,
    token: Option<SecretText>,
    /// The socket's path or the server's URL, for messages.
    label: String,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.label)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Endpoint({})", self.label)
    }
}

impl Endpoint {
    pub fn request(&self, method: Method, path: &[&str]) -> RequestBuilder {
        let mut url = self.base_url.clone();
        if let Ok(mut segments) = url.path_segments_mut() {
            segments.clear().extend(path);
        }
        let request = self.http.request(method, url);
        match &self.token {
            Some(token) => request.bearer_auth(token.expose()),
            None => request,
        }
    }

    /// Builds a copy of `request` for this endpoint.
    pub fn forwarded_request(&self, request: &ForwardedRequest) -> RequestBuilder {
        let mut url = self.base_url.clone();
        url.set_path(&request.path);
        url.set_query(request.query.as_deref());
        let forwarded_request = self.http.request(request.method.clone(), url).headers(request.headers.clone());
        let forwarded_request =
            if request.body.is_empty() { forwarded_request } else { forwarded_request.body(request.body.clone()) };
        match &self.token {
            Some(token) if request.with_token => forwarded_request.bearer_auth(token.expose()),
            _ => forwarded_request,
        }
    }

    pub(super) fn select_project(&mut self, project: &str) {
        self.base_url.query_pairs_mut().clear().append_pair(hostd_api::project::PROJECT_PARAMETER, project);
    }

    pub(super) fn without_project(&self) -> Endpoint {
        let mut endpoint = self.clone();
        endpoint.base_url.set_query(None);
        endpoint
    }

    pub(super) fn has_dns_name(&self) -> bool {
        self.base_url.domain().is_some()
    }

    pub fn is_socket(&self) -> bool {
        self.base_url.scheme() == "http"
    }
}

pub fn endpoints(options: &Options) -> Result<Vec<Endpoint>, ClientError> {
    match options {
        Options::Socket(path) => Ok(vec![socket_endpoint(path)?]),
        Options::Servers { urls, ca_file, token_file } => server_endpoints(urls, ca_file, token_file),
    }
}

fn socket_endpoint(path: &Path) -> Result<Endpoint, ClientError> {
    let http = http_client_builder().unix_socket(path).build().map_err(ClientError::Setup)?;
    // HTTP requires a host part, which is meaningless on a Unix socket.
    let base_url = Url::parse("http://hostd/").expect("the constant URL is valid");
    Ok(Endpoint { http, base_url, token: None, label: path.display().to_string() })
}

fn server_endpoints(urls: &[String], ca_file: &Path, token_file: &Path) -> Result<Vec<Endpoint>, ClientError> {
    let token = token_text::strip_quotes_and_blanks(&read_text(token_file)?);
    ApiToken::from_text(&token).map_err(|source| ClientError::Token { path: token_file.to_owned(), source })?;
    server_endpoints_with_token(urls, ca_file, Some(SecretText::new(token)))
}

pub(super) fn server_endpoints_with_token(
    urls: &[String],
    ca_file: &Path,
    token: Option<SecretText>,
) -> Result<Vec<Endpoint>, ClientError> {
    let pem = read_text(ca_file)?;
    let ca = match Certificate::from_pem_bundle(pem.as_bytes()) {
        Ok(certificates) if !certificates.is_empty() => certificates,
        _ => return Err(ClientError::NotACertificate { path: ca_file.to_owned() }),
    };
    let http = http_client_builder().https_only(true).tls_certs_only(ca).build().map_err(ClientError::Setup)?;
    let endpoint = |url: &String| {
        let base_url = Url::parse(url).ok().filter(|base_url| base_url.scheme() == "https" && base_url.has_host());
        let base_url = base_url.ok_or_else(|| ClientError::InvalidServerUrl { url: url.clone() })?;
        Ok(Endpoint { http: http.clone(), base_url, token: token.clone(), label: url.clone() })
    };
    urls.iter().map(endpoint).collect()
}

fn http_client_builder() -> reqwest::ClientBuilder {
    // reqwest needs a crypto provider even for a Unix socket. Installation fails harmlessly if the process already has
    // one.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    reqwest::Client::builder()
        // Otherwise reqwest loads and trusts the system's authorities.
        .tls_certs_only([])
        .connect_timeout(CONNECT_TIMEOUT)
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        // A console is an upgrade of HTTP/1.1.
        .http1_only()
        .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
}

fn read_text(path: &Path) -> Result<String, ClientError> {
    textfile::read_text_file(path, FILE_MAX_BYTES).map_err(|source| ClientError::File { path: path.to_owned(), source })
}
