//! Reads the PEM text that CAs, ACME clients and Windows editors produce. No error quotes the text, which may contain a
//! private key.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

const DER_BYTES_PER_LINE: usize = 48;

/// Removes byte order marks, carriage returns and indentation. `cat` joins files that lack a final newline.
fn normalize_pem(text: &str) -> String {
    let text = text.replace('\u{feff}', "").replace("-----BEGIN", "\n-----BEGIN");
    text.split(['\r', '\n']).map(str::trim).collect::<Vec<_>>().join("\n")
}

pub(super) fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(normalize_pem(text).as_bytes()).collect();
    let chain = chain.map_err(|_| "its PEM text is damaged or incomplete; copy the file again")?;
    let why = match () {
        () if !chain.is_empty() => return Ok(chain),
        () if text.contains("CERTIFICATE REQUEST-----") => {
            "it is a certificate signing request; use the certificate that the CA has issued for it"
        }
        () if text.contains("BEGIN PKCS7") => "it is PKCS #7; convert it with `openssl pkcs7 -print_certs -in FILE`",
        () if text.contains("PRIVATE KEY-----") => "it contains only a private key; specify the certificate file",
        () => {
            "it contains no PEM certificate; convert DER with `openssl x509 -inform DER -in FILE`, and PKCS #12 (.pfx) \
             with `openssl pkcs12 -noenc -in FILE`"
        }
    };
    Err(why.to_owned())
}

pub(super) fn private_key(text: &str) -> Result<PrivateKeyDer<'static>, String> {
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err("it is encrypted; remove the passphrase with `openssl pkey -in FILE -out NEW_FILE`".to_owned());
    }
    let keys: Result<Vec<_>, _> = PrivateKeyDer::pem_slice_iter(normalize_pem(text).as_bytes()).collect();
    let mut keys = keys.map_err(|_| "its PEM text is damaged or incomplete; copy the file again")?;
    match (keys.pop(), keys.len()) {
        (Some(key), 0) => Ok(key),
        (Some(_), _) => Err("there are several private keys; specify only the one of this certificate".to_owned()),
        (None, _) => Err("there is no PEM private key; specify the key file, and convert DER with `openssl pkey \
                          -inform DER -in FILE -out NEW_FILE`"
            .to_owned()),
    }
}

pub(super) fn encode(label: &str, der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(DER_BYTES_PER_LINE).map(|line| STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

pub(super) fn encode_key(key: &PrivateKeyDer<'_>) -> String {
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    encode(label, key.secret_der())
}
