//! The clients of the providers, and the operations in which a directory differs from a bucket.
//!
//! An upload to a directory is staged in the file `<key>#1`. The crate `object_store` stages its own writes
//! in `<key>#<number>`, and omits such files from listings.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{Attributes, BackoffConfig, Error, MultipartId, ObjectStore, Result, RetryConfig};
use ottla_config::remote_storage::Provider;

use super::config::StoreConfig;
use super::credentials::is_header_value;

/// Maximum number of retries of a request, whatever the deadline is.
const RETRIES_MAX: usize = 100;
const BACKOFF_MAX: Duration = Duration::from_secs(3);
/// The options that name the store's server.
pub(super) const ENDPOINTS: [&str; 4] =
    ["aws_endpoint", "aws_endpoint_url_s3", "google_base_url", "azure_storage_endpoint"];

/// A client of a store.
pub(super) struct Backend {
    /// The operations on whole objects, whose paths come from [`Self::path`].
    pub objects: Arc<dyn ObjectStore>,
    kind: Kind,
}

enum Kind {
    Bucket(Arc<dyn MultipartStore>),
    /// The absolute path, without a final slash.
    Directory(String),
}

impl Backend {
    /// Creates the client, without a request. Errors: an option or a credentials file is invalid.
    pub(super) fn new(config: &StoreConfig) -> anyhow::Result<Self> {
        Self::build(config).with_context(|| format!("invalid configuration of the remote storage {config}"))
    }

    fn build(config: &StoreConfig) -> anyhow::Result<Self> {
        let retry = retry_config(config);
        let options = client_options(config)?;
        let mut options = options.iter();

        match config.provider {
            Provider::S3 => Self::of_bucket(s3_builder(config)?.build()),
            Provider::Gcs => {
                let builder = options
                    .try_fold(GoogleCloudStorageBuilder::new(), |builder, (name, value)| {
                        name.parse().map(|name| builder.with_config(name, value))
                    })?;
                Self::of_bucket(builder.with_bucket_name(&config.bucket).with_retry(retry).build())
            }
            Provider::Azure => {
                let builder = options.try_fold(MicrosoftAzureBuilder::new(), |builder, (name, value)| {
                    name.parse().map(|name| builder.with_config(name, value))
                })?;
                Self::of_bucket(builder.with_container_name(&config.bucket).with_retry(retry).build())
            }
            // `LocalFileSystem` gets no root, because it would access that now, and the mount may hang.
            // `Self::path` adds the root to each key instead.
            Provider::Directory => Ok(Self {
                objects: Arc::new(LocalFileSystem::new().with_fsync(true)),
                kind: Kind::Directory(config.bucket.clone()),
            }),
        }
    }

    fn of_bucket(client: Result<impl ObjectStore + MultipartStore>) -> anyhow::Result<Self> {
        let client = Arc::new(client.map_err(|error| anyhow!(super::errors::convert("", &error).reason))?);
        Ok(Self { objects: Arc::clone(&client) as _, kind: Kind::Bucket(client) })
    }

    /// Returns the path of `key`. `Path::from` would escape characters, and so name another object.
    pub(super) fn path(&self, key: &str) -> Result<Path> {
        Ok(match &self.kind {
            Kind::Bucket(_) => Path::parse(key)?,
            Kind::Directory(root) => Path::parse(format!("{root}/{key}"))?,
        })
    }

    /// Returns the key of a listed `path`.
    pub(super) fn key<'a>(&self, path: &'a Path) -> Option<&'a str> {
        match &self.kind {
            Kind::Bucket(_) => Some(path.as_ref()),
            Kind::Directory(root) => path.as_ref().strip_prefix(&root[1..])?.strip_prefix('/'),
        }
    }

    /// Like [`Self::path`], and checks that a directory exists. Otherwise a write would create it, and a read
    /// would report the loss of its object.
    pub(super) async fn locate(&self, key: &str) -> Result<Path> {
        if let Kind::Directory(root) = &self.kind {
            let path = root.clone();
            let is_absent =
                |error: &io::Error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
            let exists = move || match fs::metadata(path) {
                Err(error) if is_absent(&error) => Ok(false),
                metadata => Ok(metadata?.is_dir()),
            };

            if !blocking(exists).await? {
                let source = "the directory does not exist".into();
                return Err(Error::PermissionDenied { path: root.clone(), source });
            }
        }
        self.path(key)
    }

    /// Begins a multipart upload.
    pub(super) async fn begin_upload(&self, path: &Path, attributes: Attributes) -> Result<MultipartId> {
        match &self.kind {
            Kind::Bucket(bucket) => bucket.create_multipart_opts(path, attributes.into()).await,
            Kind::Directory(_) => Ok(MultipartId::new()),
        }
    }

    /// Creates the staged file of an upload to a directory. Its parent must exist, so the caller has already
    /// written another object beside `path`. `put_part` must not create the file: if a late abort had removed
    /// it, the new file would have holes in place of the earlier parts.
    pub(super) async fn prepare_parts(&self, path: &Path) -> Result<()> {
        if let Kind::Bucket(_) = self.kind {
            return Ok(());
        }
        let staged = staged_file(path, 1);
        blocking(move || File::options().write(true).create(true).truncate(false).open(staged).map(drop))
            .await
    }

    /// Writes the part with this `index`, which begins at `position`.
    pub(super) async fn put_part(
        &self,
        path: &Path,
        id: &MultipartId,
        (index, position): (usize, u64),
        bytes: Bytes,
    ) -> Result<PartId> {
        if let Kind::Bucket(bucket) = &self.kind {
            return bucket.put_part(path, id, index, bytes.into()).await;
        }
        let staged = staged_file(path, 1);
        blocking(move || {
            let file = File::options().write(true).open(staged)?;
            file.write_all_at(&bytes, position)?;
            // Each part is synced within its own deadline, and by the descriptor that has written it.
            file.sync_data()
        })
        .await?;
        Ok(PartId { content_id: String::new() })
    }

    /// Makes the parts visible as one object of `size` bytes.
    pub(super) async fn complete_upload(
        &self,
        path: &Path,
        id: &MultipartId,
        parts: Vec<PartId>,
        size: u64,
    ) -> Result<()> {
        if let Kind::Bucket(bucket) = &self.kind {
            return bucket.complete_multipart(path, id, parts).await.map(drop);
        }

        let staged = staged_file(path, 1);
        let file = file_of(path);
        blocking(move || {
            // An abort may have removed the staged file, and a retry created it again without all parts.
            if fs::metadata(&staged)?.len() != size {
                return Err(io::Error::other("the upload was aborted"));
            }

            fs::rename(staged, &file)?;
            file.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
        })
        .await
    }

    /// Removes the parts of an upload, which may have ended already.
    pub(super) async fn abort_upload(&self, path: &Path, id: &MultipartId) -> Result<()> {
        match &self.kind {
            Kind::Bucket(bucket) => match bucket.abort_multipart(path, id).await {
                Err(Error::NotFound { .. }) => Ok(()),
                result => result,
            },
            Kind::Directory(_) => {
                let staged = staged_file(path, 1);
                blocking(move || remove_file(staged).map(drop)).await
            }
        }
    }

    /// Deletes objects. In a directory it also removes their staged files, and directories that become empty.
    pub(super) async fn delete(&self, paths: Vec<Path>) -> Result<()> {
        let Kind::Directory(root) = &self.kind else {
            let mut results = self.objects.delete_stream(stream::iter(paths).map(Ok).boxed());
            while let Some(result) = results.next().await {
                result.map(drop).or_else(super::errors::ignore_missing)?;
            }
            return Ok(());
        };

        let root = PathBuf::from(root);
        blocking(move || {
            for path in paths {
                let file = file_of(&path);
                remove_file(file.clone())?;

                let mut number = 1;
                while remove_file(staged_file(&path, number))? {
                    number += 1;
                }

                // The errors are ignored: the first directory that is not empty ends the removal.
                let mut dirs = file.ancestors().skip(1).take_while(|dir| *dir != root);
                let _ = dirs.try_for_each(fs::remove_dir);
            }
            Ok(())
        })
        .await
    }
}

/// Errors: an option or the credentials file is invalid.
pub(super) fn s3_builder(config: &StoreConfig) -> anyhow::Result<AmazonS3Builder> {
    let mut builder =
        client_options(config)?.iter().try_fold(AmazonS3Builder::new(), |builder, (name, value)| {
            name.parse().map(|name| builder.with_config(name, value))
        })?;
    if let Some(file) = &config.credentials_file {
        file.read()?;
        builder = builder.with_credentials(Arc::new(file.clone()));
    }
    Ok(builder.with_bucket_name(&config.bucket).with_retry(retry_config(config)))
}

fn retry_config(config: &StoreConfig) -> RetryConfig {
    let backoff = BackoffConfig { max_backoff: BACKOFF_MAX, ..BackoffConfig::default() };
    RetryConfig { backoff, max_retries: RETRIES_MAX, retry_timeout: config.retry_timeout }
}

/// Returns the options of `config`, after the defaults that they override.
fn client_options(config: &StoreConfig) -> anyhow::Result<Vec<(String, String)>> {
    let mut options = vec![("timeout".to_owned(), format!("{}ms", config.call_timeout.as_millis()))];
    for (name, value) in &config.options {
        if ENDPOINTS.contains(&name.as_str()) {
            let uri = value.parse::<hyper::Uri>().ok().filter(|uri| uri.query().is_none());
            let scheme = uri.as_ref().and_then(hyper::Uri::scheme_str);
            ensure!(
                matches!(scheme, Some("http" | "https")),
                "the endpoint must be an http:// or https:// URL"
            );
            if scheme == Some("http") {
                options.push(("allow_http".to_owned(), "true".to_owned()));
            }
        }

        // The parser's error would quote a key that is encoded as a JSON string.
        ensure!(
            name != "google_service_account_key" || value.trim_start().starts_with('{'),
            "the service account key must be a JSON object, without quotes around it"
        );

        let has_lines = ["google_service_account_key", "proxy_ca_certificate"].contains(&name.as_str());
        ensure!(has_lines || is_header_value(value), "the value of {name} contains a control character");
    }

    options.extend(config.options.clone());
    Ok(options)
}

fn file_of(path: &Path) -> PathBuf {
    format!("/{path}").into()
}

fn staged_file(path: &Path, number: u32) -> PathBuf {
    format!("/{path}#{number}").into()
}

/// Returns `false` if the file does not exist.
fn remove_file(path: PathBuf) -> io::Result<bool> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        result => result.map(|()| true),
    }
}

/// Runs calls to the file system on another thread, so that a deadline applies to them.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T> {
    let result = tokio::task::spawn_blocking(work).await?;
    result.map_err(|error| Error::Generic { store: "LocalFileSystem", source: error.into() })
}
