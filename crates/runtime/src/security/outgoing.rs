//! TLS for connections to servers that are no nodes, such as a trace collector.

use std::path::Path;

use rustls::{ClientConfig, RootCertStore};

use super::{
    SecurityError,
    ports::{certificates, private_key},
    provider,
};

/// The CAs of this machine, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR`. If there are none, as in the container image,
/// Mozilla's CAs.
pub fn public_authorities() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    if roots.is_empty() {
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    }
    roots
}

/// Trusts the CAs in `ca_file`, or else the public ones. `identity` has the files of a client certificate and of its key.
pub(crate) fn client_config(
    ca_file: Option<&Path>,
    identity: Option<(&Path, &Path)>,
) -> Result<ClientConfig, SecurityError> {
    let mut roots = RootCertStore::empty();
    match ca_file {
        Some(file) => drop(roots.add_parsable_certificates(certificates(file)?.0)),
        None => roots = public_authorities(),
    }
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("the provider has suites of both versions")
        .with_root_certificates(roots);
    let Some((certificate, key)) = identity else {
        return Ok(builder.with_no_client_auth());
    };
    let config = builder.with_client_auth_cert(certificates(certificate)?.0, private_key(key)?);
    config.map_err(|problem| SecurityError::Mismatch {
        certificate: certificate.to_owned(),
        key: key.to_owned(),
        problem,
    })
}
