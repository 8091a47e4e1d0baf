//! SCRAM credentials from requests, and from the argument of `kafka-storage format --add-scram`.
//!
//! Source: KIP-554, KIP-900; Kafka `ScramParser`.

mod argument;

use ottla_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use ottla_protocol::messages::user_scram_credential_record::UserScramCredentialRecord;
use ottla_protocol::scram::ScramMechanism;

pub use argument::{ScramArgumentError, credential_of_argument};

/// Derives the stored credential from an AlterUserScramCredentials upsertion, whose mechanism must already be
/// validated.
pub(crate) fn credential_of_upsertion(upsertion: &ScramCredentialUpsertion) -> UserScramCredentialRecord {
    let is_sha512 = upsertion.mechanism == ScramMechanism::Sha512.wire_id();
    let mechanism = if is_sha512 { ScramMechanism::Sha512 } else { ScramMechanism::Sha256 };
    mechanism.credential(
        &upsertion.name,
        &upsertion.salt,
        &upsertion.salted_password,
        upsertion.iterations.unsigned_abs(),
    )
}
