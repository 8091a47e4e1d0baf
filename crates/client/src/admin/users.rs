//! Admin operations on the SCRAM credentials of users (KIP-554).

use ottla_protocol::messages::alter_user_scram_credentials_request::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use ottla_protocol::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use ottla_protocol::scram::ScramMechanism;

use super::Admin;
use crate::BoxFuture;
use crate::error::{ApiError, Error};

/// The public part of one SCRAM credential.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ScramCredential {
    /// The user name, without `User:`.
    pub user: String,
    /// The hash function: `SCRAM-SHA-256` or `SCRAM-SHA-512`.
    pub mechanism: ScramMechanism,
    /// Number of iterations of the password's hash, from 4096 to 16384.
    pub iterations: u32,
}

impl Admin {
    /// Returns the SCRAM credentials of all users, sorted.
    pub fn describe_scram_credentials(&self) -> BoxFuture<'_, Result<Vec<ScramCredential>, Error>> {
        Box::pin(async move {
            let request = DescribeUserScramCredentialsRequest { users: None };
            self.call("describe the users", &request, |response| {
                ApiError::check(response.error_code, response.error_message)?;

                let mut credentials = Vec::new();
                for result in response.results {
                    ApiError::check(result.error_code, result.error_message)?;

                    // A credential of a mechanism that this client does not know is skipped.
                    credentials.extend(result.credential_infos.iter().filter_map(|info| {
                        let known = [ScramMechanism::Sha256, ScramMechanism::Sha512];
                        let mechanism = known.into_iter().find(|known| known.wire_id() == info.mechanism)?;
                        let iterations = info.iterations.unsigned_abs();
                        Some(ScramCredential { user: result.user.clone(), mechanism, iterations })
                    }));
                }

                credentials.sort();
                Ok(credentials)
            })
            .await
        })
    }

    /// Creates or replaces a credential. The password is salted and hashed before it is sent.
    ///
    /// Errors: `UNACCEPTABLE_CREDENTIAL` if the name is empty, or the iterations are out of range.
    pub fn set_scram_credential<'a>(
        &'a self,
        credential: &'a ScramCredential,
        password: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let &ScramCredential { ref user, mechanism, iterations } = credential;
            let mut salt = vec![0; 32];
            getrandom::fill(&mut salt).expect("the operating system provides random numbers");

            // The broker rejects a count above the maximum anyway, so no time is spent on hashing beyond it.
            // The request still has the caller's count.
            let password = password.to_owned();
            let count = iterations.min(ScramMechanism::ITERATIONS_MAX);

            // Hashing takes milliseconds, which would delay the other tasks of this thread.
            let hashing = tokio::task::spawn_blocking(move || {
                (mechanism.salted_password(&password, &salt, count), salt)
            });
            let (salted, salt) = hashing.await.map_err(|_| Error::Closed)?;

            let upsertion = ScramCredentialUpsertion {
                name: user.clone(),
                mechanism: mechanism.wire_id(),
                iterations: i32::try_from(iterations).unwrap_or(i32::MAX),
                salt: salt.into(),
                salted_password: salted.into(),
            };
            let request =
                AlterUserScramCredentialsRequest { upsertions: vec![upsertion], deletions: Vec::new() };
            self.alter_scram_credentials(&format!("set the password of user `{user}`"), &request).await
        })
    }

    /// Deletes a credential. The user's open connections stay authenticated.
    ///
    /// Errors: `RESOURCE_NOT_FOUND` if the user has no credential for `mechanism`.
    pub async fn delete_scram_credential(&self, user: &str, mechanism: ScramMechanism) -> Result<(), Error> {
        let deletion = ScramCredentialDeletion { name: user.to_owned(), mechanism: mechanism.wire_id() };
        let request = AlterUserScramCredentialsRequest { deletions: vec![deletion], upsertions: Vec::new() };
        self.alter_scram_credentials(&format!("delete user `{user}`"), &request).await
    }

    async fn alter_scram_credentials(
        &self,
        what: &str,
        request: &AlterUserScramCredentialsRequest,
    ) -> Result<(), Error> {
        self.call(what, request, |response| {
            response
                .results
                .into_iter()
                .try_for_each(|result| ApiError::check(result.error_code, result.error_message))
        })
        .await
    }
}
