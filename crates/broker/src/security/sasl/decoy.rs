//! The SCRAM credential that stands in for that of an unknown user.
//!
//! SCRAM's challenge has the user's salt. If an unknown user got an error instead, anyone could find out
//! which users exist.

use std::sync::Arc;

use bytes::Bytes;
use ottla_metadata::image::{self, ScramCredential, ScramImage};
use ottla_protocol::random::SecretRandom;
use ottla_protocol::scram::ScramMechanism;

/// Size of the salt in bytes if no user has a credential.
const SALT_SIZE_DEFAULT: usize = 32;
/// The characters of the salts that Java's clients choose.
const BASE_36: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";

/// Returns a credential that accepts no password. Like a real one, it has the same salt at each attempt. Its
/// iterations and the form of its salt are those of a stored credential.
pub(super) fn credential(
    key: &[u8; 32],
    mechanism: ScramMechanism,
    user: &str,
    scram: &ScramImage,
) -> ScramCredential {
    let mut seed = [0; 32];
    seed.copy_from_slice(&mechanism.hmac(key, user.as_bytes())[..32]);
    let mut random = SecretRandom::new(seed);

    let first_key = (image::ScramMechanism(mechanism.wire_id()), Arc::<str>::from(""));
    let first = scram.credentials.range(first_key.clone()..).next().filter(|(key, _)| key.0 == first_key.0);
    let model = first.map(|(_, credential)| credential);

    let size = model.map_or(SALT_SIZE_DEFAULT, |model| model.salt.len());
    let is_text = model.is_some_and(|model| model.salt.iter().all(|byte| BASE_36.contains(byte)));
    let next_byte = || {
        let number = u32::from_be_bytes(random.bytes());
        if is_text { BASE_36[number as usize % BASE_36.len()] } else { number as u8 }
    };
    let salt: Vec<u8> = std::iter::repeat_with(next_byte).take(size).collect();

    // No proof hashes to an empty key.
    ScramCredential {
        salt: salt.into(),
        stored_key: Bytes::new(),
        server_key: Bytes::new(),
        iterations: model.map_or(ScramMechanism::ITERATIONS_MIN.cast_signed(), |model| model.iterations),
    }
}
