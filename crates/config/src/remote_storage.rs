//! The keys that configure the object store of tiered storage: Ottla's URL, and those of Aiven's plug-in.
//!
//! Their values are checked where the store is opened, because only its client knows the valid options.

mod plugin_keys;

pub use self::plugin_keys::{PREFIXES, PluginKeys};

/// The config key of the store's URL.
pub const URL_KEY: &str = "ottla.remote.storage.url";
/// The config key that selects the plug-in.
pub const CLASS_KEY: &str = "remote.log.storage.manager.class.name";
/// The plug-in's key that selects the kind of store, without the prefix `rsm.config.`.
pub const BACKEND: &str = "storage.backend.class";
/// The Java package of the plug-in's backends.
pub const BACKEND_PACKAGE: &str = "io.aiven.kafka.tieredstorage.storage.";

/// The kind of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provider {
    /// Amazon S3, or a compatible store.
    S3,
    /// Google Cloud Storage.
    Gcs,
    /// Azure Blob Storage.
    Azure,
    /// A directory that all brokers share.
    Directory,
}

impl Provider {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::S3, Self::Gcs, Self::Azure, Self::Directory];

    /// Returns the scheme of its URLs.
    #[must_use]
    pub const fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Gcs => "gs",
            Self::Azure => "az",
            Self::Directory => "file",
        }
    }

    /// Returns the class of its backend in the plug-in, without [`BACKEND_PACKAGE`].
    #[must_use]
    pub const fn backend(self) -> &'static str {
        match self {
            Self::S3 => "s3.S3Storage",
            Self::Gcs => "gcs.GcsStorage",
            Self::Azure => "azure.AzureBlobStorage",
            Self::Directory => "filesystem.FileSystemStorage",
        }
    }

    /// Returns the kind that a value of [`BACKEND`] selects, or `None` if the class is unknown.
    #[must_use]
    pub fn of_backend(class: &str) -> Option<Self> {
        let class = class.trim().strip_prefix(BACKEND_PACKAGE)?;
        Self::ALL.into_iter().find(|provider| provider.backend() == class)
    }
}
