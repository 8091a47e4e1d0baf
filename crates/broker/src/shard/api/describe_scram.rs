//! DescribeUserScramCredentials: the users that have SCRAM credentials, with mechanisms and iteration counts.
//!
//! Source: KIP-554; Kafka `ScramImage.describe`.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::image::ScramImage;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use ottla_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult,
};

/// Describes the requested users in the order of their names, or all users if the request names none.
pub(crate) fn handle(
    scram: &ScramImage,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let mut known = BTreeMap::<&str, Vec<CredentialInfo>>::new();
    for ((mechanism, user), credential) in &scram.credentials {
        let info = CredentialInfo { mechanism: mechanism.0, iterations: credential.iterations };
        known.entry(user).or_default().push(info);
    }

    let mut requested = BTreeSet::new();
    let mut duplicates = BTreeSet::new();
    for user in request.users.into_iter().flatten() {
        if let Some(again) = requested.replace(user.name) {
            duplicates.insert(again);
        }
    }
    if requested.is_empty() {
        requested.extend(known.keys().map(|user| (*user).to_owned()));
    }

    let results = requested.into_iter().map(|user| {
        let credentials = if duplicates.contains(&user) {
            let text = "Cannot describe SCRAM credentials for the same user twice in a single request: ";
            Err((ErrorCode::DUPLICATE_RESOURCE, text))
        } else {
            let text = "Attempt to describe a user credential that does not exist: ";
            known.remove(&*user).ok_or((ErrorCode::RESOURCE_NOT_FOUND, text))
        };
        match credentials {
            Ok(credential_infos) => {
                DescribeUserScramCredentialsResult { user, credential_infos, ..Default::default() }
            }
            Err((code, text)) => DescribeUserScramCredentialsResult {
                error_code: code.into(),
                error_message: Some(format!("{text}{user}")),
                user,
                ..Default::default()
            },
        }
    });
    DescribeUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ottla_metadata::image::{ScramCredential, ScramMechanism};
    use ottla_protocol::messages::describe_user_scram_credentials_request::UserName;

    use super::*;

    /// Formats each user of the response with its error, and the mechanism and iterations of each credential.
    fn described(users: Option<&[&str]>) -> Vec<String> {
        let mut scram = ScramImage::default();
        for (mechanism, user, iterations) in [
            (ScramMechanism::SHA_256, "alice", 4096),
            (ScramMechanism::SHA_512, "alice", 8192),
            (ScramMechanism::SHA_512, "bob", 4096),
        ] {
            let credential = ScramCredential {
                salt: Default::default(),
                stored_key: Default::default(),
                server_key: Default::default(),
                iterations,
            };
            scram.credentials.insert((mechanism, user.into()), Arc::new(credential));
        }
        let name = |name: &&str| UserName { name: (*name).to_owned() };
        let users = users.map(|users| users.iter().map(name).collect());
        let response = handle(&scram, DescribeUserScramCredentialsRequest { users });
        let lines = response.results.iter().map(|result| {
            let infos =
                result.credential_infos.iter().map(|it| format!(" {}:{}", it.mechanism, it.iterations));
            format!("{} {}{}", result.user, result.error_code, infos.collect::<String>())
        });
        lines.collect()
    }

    #[test]
    fn response_lists_requested_users_or_all() {
        assert_eq!(described(None), ["alice 0 1:4096 2:8192", "bob 0 2:4096"]);
        assert_eq!(described(Some(&[])), described(None));
        assert_eq!(described(Some(&["bob", "eve"])), ["bob 0 2:4096", "eve 91"]);
        assert_eq!(described(Some(&["bob", "bob"])), ["bob 92"]);
    }
}
