//! AlterUserScramCredentials: creates, updates and deletes SCRAM credentials. Only hashes of passwords are
//! stored.
//!
//! Source: KIP-554; Kafka `ScramControlManager`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::alter_user_scram_credentials_request::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ottla_protocol::messages::alter_user_scram_credentials_response::{
    AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::messages::remove_user_scram_credential_record::RemoveUserScramCredentialRecord;
use ottla_protocol::messages::user_scram_credential_record::UserScramCredentialRecord;

use super::{Controller, Outcome};
use crate::api_error::{ApiError, code_and_message};
use crate::image::ScramMechanism;

/// Valid iteration counts for the password hash.
const ITERATIONS: RangeInclusive<i32> = 4096..=16384;
/// Maximum size of a salt in bytes. Each login sends the salt to a client that has proved nothing yet.
const SALT_SIZE_MAX: usize = 1024;
const MECHANISMS: [ScramMechanism; 2] = [ScramMechanism::SHA_256, ScramMechanism::SHA_512];

impl Controller {
    /// Handles an AlterUserScramCredentials request. A user may appear only once, and each user succeeds or
    /// fails independently. A user that loses its last credential also loses its delegation tokens.
    ///
    /// `credential` derives the stored credential from a salted password.
    #[must_use]
    pub fn alter_user_scram_credentials(
        &self,
        request: &AlterUserScramCredentialsRequest,
        credential: impl Fn(&ScramCredentialUpsertion) -> UserScramCredentialRecord,
    ) -> Outcome<AlterUserScramCredentialsResponse> {
        let deletions =
            request.deletions.iter().map(|deletion| (&deletion.name, self.delete_credential(deletion)));
        let upsertions = request.upsertions.iter().map(|upsertion| {
            let checked = self.check_credential(&upsertion.name, upsertion.mechanism);
            let checked = checked.and_then(|()| check_hash(upsertion));
            (&upsertion.name, checked.map(|()| credential(upsertion).into()))
        });

        // A user that appears again keeps its first error. If it had none, the repetition is the error.
        let mut users = BTreeMap::<&String, Result<MetadataRecord, ApiError>>::new();
        for (user, altered) in deletions.chain(upsertions) {
            let altered = match users.remove(user) {
                None => altered,
                Some(Ok(_)) => {
                    let text = "A user credential cannot be altered twice in the same request";
                    Err(ApiError::new(ErrorCode::DUPLICATE_RESOURCE, text))
                }
                Some(first_error) => first_error,
            };
            users.insert(user, altered);
        }

        let mut records = Vec::new();
        let mut results = Vec::new();
        for (user, altered) in users {
            let result = match altered {
                Ok(record) => {
                    records.push(record);
                    Ok(())
                }
                Err(error) => Err(error),
            };
            let (error_code, error_message) = code_and_message(&result);
            results.push(AlterUserScramCredentialsResult { user: user.clone(), error_code, error_message });
        }
        let response = AlterUserScramCredentialsResponse { throttle_time_ms: 0, results };

        let mut removals = self.remove_tokens_of(&self.deleted_principals(&records));
        if removals.is_empty() {
            return Outcome::atomic(records, response);
        }

        // The tokens may not fit in one batch. They go first, so that a failover leaves no token without its
        // user, and the request can be repeated.
        removals.extend(records);
        Outcome::in_order(removals, response)
    }

    /// Returns the principals whose only credential one of `records` removes.
    fn deleted_principals(&self, records: &[MetadataRecord]) -> BTreeSet<String> {
        let mut principals = BTreeSet::new();
        for record in records {
            let MetadataRecord::RemoveUserScramCredential(removal) = record else { continue };
            let user = Arc::<str>::from(removal.name.as_str());
            let has_other = MECHANISMS.into_iter().any(|mechanism| {
                mechanism.0 != removal.mechanism
                    && self.latest.scram.credentials.contains_key(&(mechanism, Arc::clone(&user)))
            });
            if !has_other {
                principals.insert(format!("User:{user}"));
            }
        }
        principals
    }

    fn delete_credential(&self, deletion: &ScramCredentialDeletion) -> Result<MetadataRecord, ApiError> {
        self.check_credential(&deletion.name, deletion.mechanism)?;

        let key = (ScramMechanism(deletion.mechanism), Arc::from(deletion.name.as_str()));
        if !self.latest.scram.credentials.contains_key(&key) {
            let text = "Attempt to delete a user credential that does not exist";
            return Err(ApiError::new(ErrorCode::RESOURCE_NOT_FOUND, text));
        }

        let record =
            RemoveUserScramCredentialRecord { name: deletion.name.clone(), mechanism: deletion.mechanism };
        Ok(record.into())
    }

    fn check_credential(&self, user: &str, mechanism: i8) -> Result<(), ApiError> {
        if !self.metadata_version().is_scram_supported() {
            let text = "The current metadata.version does not support SCRAM";
            return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, text));
        }
        if user.is_empty() {
            return Err(ApiError::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, "Username must not be empty"));
        }
        if !MECHANISMS.contains(&ScramMechanism(mechanism)) {
            return Err(ApiError::new(ErrorCode::UNSUPPORTED_SASL_MECHANISM, "Unknown SCRAM mechanism"));
        }
        Ok(())
    }
}

/// Checks the password hash of `upsertion`, whose mechanism must be known.
fn check_hash(upsertion: &ScramCredentialUpsertion) -> Result<(), ApiError> {
    let reject = |reason: String| Err(ApiError::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, reason));
    if upsertion.iterations < *ITERATIONS.start() {
        return reject("Too few iterations".into());
    }
    if upsertion.iterations > *ITERATIONS.end() {
        return reject("Too many iterations".into());
    }
    if upsertion.salt.len() > SALT_SIZE_MAX {
        return reject(format!("The salt may have at most {SALT_SIZE_MAX} bytes"));
    }

    // No password hashes to another size, so such a credential would lock its user out.
    let size = if ScramMechanism(upsertion.mechanism) == ScramMechanism::SHA_256 { 32 } else { 64 };
    if upsertion.salted_password.len() != size {
        return reject(format!("The salted password must have {size} bytes"));
    }
    Ok(())
}
