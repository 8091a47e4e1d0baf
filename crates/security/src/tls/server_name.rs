//! Server names whose last label is a number, such as `kafka.1`.
//!
//! Java accepts them, and rustls 0.23 ends the handshake. The extension that carries such a name is therefore
//! given an unassigned type, which rustls skips. Both sides hash and sign the handshake as it was sent, so
//! the type is restored wherever rustls passes the message back. Source: RFC 6066 section 3.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::LazyLock;

use rustls::crypto::CipherSuiteCommon;
use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::pki_types::DnsName;
use rustls::{SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};

use super::signature::PROVIDER;

const SERVER_NAME: [u8; 2] = [0, 0];
/// An extension type of the range for private use.
const HIDDEN: [u8; 2] = [0xff, 0x5a];
const CLIENT_HELLO: u8 = 1;

/// The cipher suites of [`PROVIDER`], with hash functions that [`restore`] their input.
pub(super) static CIPHER_SUITES: LazyLock<Vec<SupportedCipherSuite>> = LazyLock::new(|| {
    let common = |common: &CipherSuiteCommon| CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(Restoring(common.hash_provider))),
        ..*common
    };
    let suites = PROVIDER.cipher_suites.iter().map(|suite| match suite {
        SupportedCipherSuite::Tls12(suite) => {
            SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite {
                common: common(&suite.common),
                ..**suite
            })))
        }
        SupportedCipherSuite::Tls13(suite) => {
            SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite {
                common: common(&suite.common),
                ..**suite
            })))
        }
    });
    suites.collect()
});

/// Hides the server name in a received TLS `record` if rustls would reject it, and returns that name.
pub fn hide_server_name(record: &mut [u8]) -> Option<String> {
    // A handshake record has the type 0x16, two bytes of version and two bytes of length.
    let [0x16, _, _, _, _, message @ ..] = record else { return None };
    let (position, name) = find_rejected_name(message, SERVER_NAME)?;
    message[position..][..2].copy_from_slice(&HIDDEN);
    Some(name)
}

/// Returns `messages` as they were sent. Only the first one can have been changed.
pub(super) fn restore(messages: &[u8]) -> Cow<'_, [u8]> {
    let Some((position, _)) = find_rejected_name(messages, HIDDEN) else { return messages.into() };
    [&messages[..position], &SERVER_NAME, &messages[position + 2..]].concat().into()
}

/// Returns the position of the extension with type `id` in a `ClientHello`, and its server name. Returns
/// `None` if there is no such extension, or if rustls accepts the name.
fn find_rejected_name(messages: &[u8], id: [u8; 2]) -> Option<(usize, String)> {
    const VERSION_AND_RANDOM_SIZE: usize = 2 + 32;
    let mut rest = messages.strip_prefix(&[CLIENT_HELLO])?;
    let mut hello = take(&mut rest, 3)?.get(VERSION_AND_RANDOM_SIZE..)?;

    // Skips the session id, the cipher suites and the compression methods.
    [1, 2, 1].into_iter().try_for_each(|prefix_size| take(&mut hello, prefix_size).map(drop))?;

    let mut extensions = take(&mut hello, 2)?;
    loop {
        // The three slices are the bytes that are not consumed yet, so all others precede this extension.
        let position = messages.len() - rest.len() - hello.len() - extensions.len();
        let is_found = extensions.split_off(..2)? == id;
        let mut content = take(&mut extensions, 2)?;
        if is_found {
            // The content is a list of names. Its first entry must have the type 0, a host name.
            let mut entry = take(&mut content, 2)?.strip_prefix(&[0])?;
            let name = str::from_utf8(take(&mut entry, 2)?).ok()?;
            let is_accepted = DnsName::try_from(name).is_ok() || name.parse::<IpAddr>().is_ok();
            return (!is_accepted).then(|| (position, name.to_owned()));
        }
    }
}

/// Removes a field whose size is in its first `prefix_size` bytes from `input`, and returns its content.
fn take<'a>(input: &mut &'a [u8], prefix_size: usize) -> Option<&'a [u8]> {
    let size = input.split_off(..prefix_size)?.iter().fold(0, |size, byte| size << 8 | usize::from(*byte));
    input.split_off(..size)
}

/// A hash function of the handshake, or its state. rustls passes each message in one piece.
struct Restoring<T>(T);

impl Hash for Restoring<&'static dyn Hash> {
    fn start(&self) -> Box<dyn Context> {
        Box::new(Restoring(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(data)
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

impl Context for Restoring<Box<dyn Context>> {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Self(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.0.update(&restore(data));
    }
}
