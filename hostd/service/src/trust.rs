//! TLS clients for servers outside the site: webhook receivers and directories.

use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Trusts the CAs in this PEM text, or this host's system CAs if it is empty.
pub fn tls_config(ca: &str) -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    if ca.is_empty() {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    } else {
        let lines = ca.split(['\r', '\n']).map(str::trim).collect::<Vec<_>>().join("\n");
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(lines.as_bytes()).map_while(Result::ok));
        if roots.is_empty() || ca.contains("PRIVATE KEY") {
            return Err(
                "its CA file must contain PEM certificates and no private key; `openssl x509 -in FILE` prints one"
                    .to_owned(),
            );
        }
    }
    let builder = ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| error.to_string())?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth())
}

/// An HTTPS client that does not follow redirects.
pub fn https_client(tls: ClientConfig) -> Result<reqwest::Client, String> {
    let builder = reqwest::Client::builder().tls_backend_preconfigured(tls).timeout(REQUEST_TIMEOUT);
    builder.redirect(reqwest::redirect::Policy::none()).build().map_err(|error| error.to_string())
}

/// Replaces the most common cause of a failed directory connection with a message that has a next step.
pub fn explain_connection_error(why: String) -> String {
    match why.contains("UnknownIssuer") {
        true => "its certificate is signed by an untrusted CA; specify that CA with --ca-file".to_owned(),
        false => why,
    }
}
