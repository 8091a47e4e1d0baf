//! AWS credentials in a file, which the crate `object_store` does not read.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, ensure};
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use ottla_config::Environment;
use ottla_metadata::config::parse_properties;
use ottla_protocol::collect::CollectTree;
use ottla_security::text_file;

/// A file with an access key. It is read for each request, so that the key can be rotated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CredentialsFile {
    /// The properties file of the plug-in's `aws.credentials.file`.
    Plugin(PathBuf),
    /// The shared credentials file of AWS's tools, and the name of a profile in it.
    Shared(PathBuf, String),
}

impl CredentialsFile {
    /// Returns the shared credentials file, if it has a key for the selected profile.
    pub(super) fn shared(environment: &Environment) -> Option<Self> {
        let default = || Some(Path::new(environment.get("HOME")?).join(".aws/credentials"));
        let path = environment.get("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from).or_else(default)?;
        let profile = environment.get("AWS_PROFILE");
        let file = Self::Shared(path, profile.unwrap_or("default").to_owned());

        // A profile that is named is used even if it is unreadable, so that the node fails and does not fall
        // back to another identity.
        if profile.is_some() || file.read().is_ok() { Some(file) } else { None }
    }

    /// Errors: the file is unreadable, or lacks the key.
    pub fn read(&self) -> anyhow::Result<AwsCredential> {
        let (Self::Plugin(path) | Self::Shared(path, _)) = self;
        let described = format!("the credentials file {}", path.display());
        let text = text_file::read(path).with_context(|| format!("cannot read {described}"))?;

        // Of a shared file, only the lines between `[PROFILE]` and the next section count.
        let (text, scope) = match self {
            Self::Plugin(_) => (text, String::new()),
            Self::Shared(_, profile) => {
                let mut lines = text.lines().skip_while(|line| line.trim() != format!("[{profile}]"));
                lines.next();
                let section: Vec<_> = lines.take_while(|line| !line.starts_with('[')).collect();
                (section.join("\n"), format!(" for the profile {profile}"))
            }
        };

        // Both formats then have the same keys: `rsm.config.storage.aws.access.key.id` becomes
        // `aws_access_key_id`.
        let properties = parse_properties(&text).ok().with_context(|| format!("{described} is malformed"))?;
        let normalized = |(key, value): (String, String)| {
            (key.trim_start_matches("rsm.config.storage.").replace('.', "_"), value.trim().to_owned())
        };
        let mut values = properties.into_iter().map(normalized).collect_map();

        let [key_id, secret_key, token] =
            ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"].map(|key| values.remove(key));
        ensure!(key_id.iter().chain(&token).all(|value| is_header_value(value)), "{described} is malformed");
        let missing = || format!("{described} has no access key{scope}");
        let (key_id, secret_key) = key_id.zip(secret_key).with_context(missing)?;
        Ok(AwsCredential { key_id, secret_key, token })
    }
}

/// Returns `true` if `text` can be sent in an HTTP header.
pub fn is_header_value(text: &str) -> bool {
    !text.contains(char::is_control)
}

#[async_trait::async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let file = self.clone();
        let credential = tokio::task::spawn_blocking(move || file.read()).await?;
        let unreadable = |error| object_store::Error::Generic { store: "S3", source: Box::from(error) };
        credential.map(Arc::new).map_err(|error| unreadable(format!("{error:#}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_read_from_the_selected_profile_or_from_properties() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("credentials");
        let read = |file: CredentialsFile| {
            file.read().map(|it| format!("{} {} {:?}", it.key_id, it.secret_key, it.token)).ok()
        };
        let of_profile = |profile| {
            let variables =
                [("AWS_SHARED_CREDENTIALS_FILE", path.to_str().unwrap()), ("AWS_PROFILE", profile)];
            CredentialsFile::shared(&variables.into_iter().collect()).map(read)
        };
        assert_eq!(of_profile(""), None);
        let profiles = "[default]\naws_access_key_id = a\naws_secret_access_key = b\n\
                        [other]\naws_access_key_id=c\naws_secret_access_key=d\naws_session_token=e==";
        std::fs::write(&path, profiles).unwrap();
        let expected = [Some("a b None"), Some(r#"c d Some("e==")"#), None];
        assert_eq!(["", "other", "absent"].map(of_profile), expected.map(|it| Some(it.map(str::to_owned))));

        std::fs::write(&path, "aws.access.key.id=f\nrsm.config.storage.aws.secret.access.key=g").unwrap();
        assert_eq!(read(CredentialsFile::Plugin(path)).unwrap(), "f g None");
    }
}
