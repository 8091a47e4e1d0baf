//! The TLS handshake of a connection.

use std::io;
use std::sync::Arc;

use ottla_security::tls::ClientTls;
use tokio::io::BufReader;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error};

use crate::error::{CloseReason, ConnectFailure, RequestError};
use crate::transport::{BoxReader, BoxWriter};

/// Size of one socket read and maximum size of one socket write, in bytes. On its own, rustls makes one
/// system call for each record of 16 KiB that it reads.
const BUFFER_SIZE: usize = 128 << 10;

/// Runs the handshake with `host`, and returns the halves of the encrypted stream.
pub(super) async fn handshake(
    settings: &ClientTls,
    host: &str,
    reader: BoxReader,
    writer: BoxWriter,
) -> Result<(BoxReader, BoxWriter), ConnectFailure> {
    let (config, name) = settings.for_host(host);
    let stream = tokio::io::join(BufReader::with_capacity(BUFFER_SIZE, reader), writer);
    let connecting = TlsConnector::from(config)
        .connect_with(name, stream, |connection| connection.set_buffer_limit(Some(BUFFER_SIZE)));

    let stream = connecting.await.map_err(|error| match explain(&error) {
        Some(reason) => ConnectFailure::Tls(reason),
        // A broker that shuts down also closes the connection, so the failure stays retriable.
        None => ConnectFailure::Socket(Arc::new(io::Error::new(
            error.kind(),
            format!("disconnected during the TLS handshake ({error}); check that the port uses TLS"),
        ))),
    })?;

    let (reader, writer) = tokio::io::split(stream);
    Ok((Box::new(reader), Box::new(writer)))
}

/// Reports a TLS alert during version negotiation as a failed handshake. In TLS 1.3 the server rejects a
/// client's certificate after the client has completed its part of the handshake.
pub(super) fn recognize_alert(failure: ConnectFailure) -> ConnectFailure {
    if let ConnectFailure::Handshake(error) = &failure
        && let RequestError::Closed(CloseReason::Socket(error)) = &**error
        && let Some(reason) = explain(error)
    {
        return ConnectFailure::Tls(reason);
    }
    failure
}

/// Describes a TLS error and its usual remedy. Returns `None` for a socket error.
fn explain(error: &io::Error) -> Option<String> {
    let error = error.get_ref()?.downcast_ref::<Error>()?;
    let remedy = match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "add the broker's CA to the trust store (ssl.truststore.location)"
        }
        Error::InvalidCertificate(CertificateError::NotValidForName) => {
            "connect with a host name that the broker's certificate contains"
        }
        Error::AlertReceived(
            AlertDescription::CertificateRequired
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA,
        ) => "the broker requires a client certificate from a CA that it trusts (ssl.keystore.location)",
        Error::InvalidMessage(_) => "check that the port uses TLS",
        _ => return Some(error.to_string()),
    };
    Some(format!("{error}; {remedy}"))
}
