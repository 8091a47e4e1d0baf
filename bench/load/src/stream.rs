//! A non-blocking socket, with or without TLS.

use std::error::Error;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore};

/// Returns a config that trusts the CA certificate at `ca_path`. It offers only the cipher suite that Java
/// prefers, so that all brokers do the same work.
///
/// Errors: the file is not a PEM certificate.
pub fn tls_config(ca_path: &str) -> Result<Arc<ClientConfig>, Box<dyn Error>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca_path).map_err(|error| format!("{ca_path}: {error}"))?)?;
    let cipher_suites = vec![ring::cipher_suite::TLS13_AES_256_GCM_SHA384];
    #[expect(deprecated, reason = "the key exchange is not measured, so it need not be post-quantum")]
    let provider = CryptoProvider { cipher_suites, ..ring::default_provider() };
    let builder =
        ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions()?;
    Ok(builder.with_root_certificates(roots).with_no_client_auth().into())
}

/// A byte stream to a broker. Reads and writes return `WouldBlock` only if the socket does, as edge-triggered
/// polling requires.
pub struct Stream {
    /// The socket.
    pub socket: TcpStream,
    tls: Option<ClientConnection>,
}

impl Stream {
    /// Connects with `TCP_NODELAY`, and completes the TLS handshake if there is a config.
    pub fn connect(broker: &str, config: Option<&Arc<ClientConfig>>) -> io::Result<Self> {
        let mut socket = TcpStream::connect(broker)?;
        socket.set_nodelay(true)?;
        let host = socket.peer_addr()?.ip();
        let tls = config.map(|config| ClientConnection::new(Arc::clone(config), host.into()));
        let mut tls = tls.transpose().map_err(io::Error::other)?;
        if let Some(tls) = &mut tls {
            tls.complete_io(&mut socket)?;
        }
        socket.set_nonblocking(true)?;
        Ok(Self { socket, tls })
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.socket.read(buffer) };
        loop {
            match tls.reader().read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return result,
            }
            tls.read_tls(&mut self.socket)?;
            tls.process_new_packets().map_err(io::Error::other)?;
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        match &mut self.tls {
            Some(tls) => tls.writer().write(bytes),
            None => self.socket.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(&mut self.socket)?;
        }
        Ok(())
    }
}
