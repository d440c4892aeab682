//! TLS 1.2 and 1.3 for clients: rustls, with the cryptography of graviola, which needs no C compiler.

use crate::config::TlsConfig;
use crate::server::ServerError;
use rustls::ServerConfig;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;

pub fn acceptor(config: &TlsConfig) -> Result<TlsAcceptor, ServerError> {
    // Otherwise graviola would panic.
    if !graviola::util::is_cpu_supported() {
        return Err(ServerError::TlsProcessor);
    }
    let unreadable = |key, path: &Path, error: pem::Error| ServerError::TlsFile { key, path: path.to_owned(), error };
    let chain = CertificateDer::pem_file_iter(&config.certificate)
        .and_then(Iterator::collect::<Result<Vec<_>, _>>)
        .map_err(|error| unreadable("tls.certificate", &config.certificate, error))?;
    let key = PrivateKeyDer::from_pem_file(&config.key).map_err(|error| unreadable("tls.key", &config.key, error))?;
    let server = ServerConfig::builder_with_provider(Arc::new(rustls_graviola::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    Ok(Arc::new(server).into())
}
