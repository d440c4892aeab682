//! TLS 1.2 and 1.3 for clients: rustls, with the cryptography of graviola, which needs no C compiler.

use rustls::ServerConfig;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::{Path, PathBuf};
use std::sync::Arc;
pub use tokio_rustls::TlsAcceptor;

/// The table `[tls]` of a configuration: PEM files.
#[derive(Clone, Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// The server's certificate, then any intermediate ones.
    pub certificate: PathBuf,
    pub key: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {} (`{key}`) as PEM: {error}", path.display())]
    File { key: &'static str, path: PathBuf, error: pem::Error },
    #[error("`tls.certificate` and `tls.key` are not usable: {0}")]
    Unusable(#[from] rustls::Error),
    #[error(
        "[tls] needs a processor with AES, AVX2 and ADX (x86-64) or the cryptography extension (ARM); remove the table, \
         and terminate TLS in a proxy"
    )]
    Processor,
}

pub fn acceptor(certificate: &Path, key: &Path) -> Result<TlsAcceptor, TlsError> {
    // Otherwise graviola would panic.
    if !graviola::util::is_cpu_supported() {
        return Err(TlsError::Processor);
    }
    let unreadable = |key, path: &Path, error: pem::Error| TlsError::File { key, path: path.to_owned(), error };
    let chain = CertificateDer::pem_file_iter(certificate)
        .and_then(Iterator::collect::<Result<Vec<_>, _>>)
        .map_err(|error| unreadable("tls.certificate", certificate, error))?;
    let key = PrivateKeyDer::from_pem_file(key).map_err(|error| unreadable("tls.key", key, error))?;
    let server = ServerConfig::builder_with_provider(Arc::new(rustls_graviola::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    Ok(Arc::new(server).into())
}
