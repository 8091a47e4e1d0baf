//! The keys of Aiven's plug-in and of Kafka's remote log metadata manager, and their effect in Ottla.
//!
//! Source: `docs/configs.rst` of Aiven's plug-in 1.1; Kafka `TopicBasedRemoteLogMetadataManagerConfig`.

use Effect::{Honored, Ignored, Secret};
use ottla_metadata::config::StaticConfig;
use ottla_metadata::config::validate::is_true;

use super::Provider::{self, Azure, Directory, Gcs, S3};
use super::{BACKEND, CLASS_KEY, URL_KEY};

#[derive(Clone, Copy)]
enum Effect {
    /// The key takes effect with this backend, or with any.
    Honored(Option<Provider>),
    /// Like `Honored`, and its value is never shown.
    Secret(Provider),
    Ignored(&'static str),
}

const CACHE: Effect = Ignored("downloads are cached in memory, and read ahead; see ottla.remote.cache.bytes");
const CHECKSUMS: Effect = Ignored("uploads are signed with their SHA-256, and downloaded batches have a CRC");
const COMPRESSION: Effect = Ignored("compressed segments are read, but new segments are uploaded unchanged");
const ICEBERG: Effect = Ignored("Iceberg tables are not supported");
const NO_CLIENTS: Effect = Ignored("the broker accesses the topic itself, through the inter-broker listener");

/// The keys after `rsm.config.`. A name that ends with a dot stands for all other keys that begin with it.
#[rustfmt::skip]
const STORAGE_KEYS: &[(&str, Effect)] = &[
    ("chunk.size", Ignored("new segments are uploaded unchanged, and each manifest has its own chunk size")),
    ("compression.enabled", COMPRESSION),
    ("compression.heuristic.enabled", COMPRESSION),
    ("custom.metadata.fields.include", Ignored("custom metadata is read, but not written")),
    ("encryption.enabled", Honored(None)),
    ("encryption.", Ignored("encryption is disabled")),
    ("fetch.chunk.cache.", CACHE),
    ("fetch.indexes.cache.", CACHE),
    ("fetch.manifest.cache.", CACHE),
    ("iceberg.", ICEBERG),
    ("key.prefix", Honored(None)),
    ("key.prefix.mask", Ignored("the log shows whole keys")),
    ("metrics.", Ignored("Ottla has its own metrics")),
    ("segment.format", Honored(None)),
    ("storage.aws.access.key.id", Secret(S3)),
    ("storage.aws.certificate.check.enabled", Honored(Some(S3))),
    ("storage.aws.checksum.check.enabled", CHECKSUMS),
    ("storage.aws.credentials.file", Honored(Some(S3))),
    ("storage.aws.credentials.provider.class", Ignored("the usual sources of credentials are tried in order")),
    ("storage.aws.secret.access.key", Secret(S3)),
    ("storage.aws.session.token", Secret(S3)),
    ("storage.azure.account.key", Secret(Azure)),
    ("storage.azure.account.name", Honored(Some(Azure))),
    ("storage.azure.connection.string", Secret(Azure)),
    ("storage.azure.container.name", Honored(Some(Azure))),
    ("storage.azure.endpoint.url", Honored(Some(Azure))),
    ("storage.azure.sas.token", Secret(Azure)),
    ("storage.azure.upload.block.size", Honored(Some(Azure))),
    (BACKEND, Honored(None)),
    ("storage.gcs.bucket.name", Honored(Some(Gcs))),
    ("storage.gcs.credentials.default", Honored(Some(Gcs))),
    ("storage.gcs.credentials.json", Secret(Gcs)),
    ("storage.gcs.credentials.path", Honored(Some(Gcs))),
    ("storage.gcs.endpoint.url", Honored(Some(Gcs))),
    ("storage.gcs.resumable.upload.chunk.size", Ignored("uploads are multipart uploads, not resumable ones")),
    ("storage.overwrite.enabled", Ignored("every copy of a segment has new keys")),
    ("storage.proxy.", Ignored("SOCKS proxies are not supported")),
    ("storage.root", Honored(Some(Directory))),
    ("storage.s3.api.call.attempt.timeout", Honored(Some(S3))),
    ("storage.s3.api.call.timeout", Honored(Some(S3))),
    ("storage.s3.bucket.name", Honored(Some(S3))),
    ("storage.s3.endpoint.url", Honored(Some(S3))),
    ("storage.s3.legacy.md5.plugin.enabled", CHECKSUMS),
    ("storage.s3.multipart.upload.part.size", Honored(Some(S3))),
    ("storage.s3.path.style.access.enabled", Honored(Some(S3))),
    ("storage.s3.region", Honored(Some(S3))),
    ("storage.s3.storage.class", Honored(Some(S3))),
    ("structure.provider.", ICEBERG),
    ("upload.rate.limit.bytes.per.second", Ignored("set remote.log.manager.copy.max.bytes.per.second instead")),
];

/// The keys after `rlmm.config.`.
const METADATA_KEYS: &[(&str, Effect)] = &[
    ("remote.log.metadata.admin.", NO_CLIENTS),
    ("remote.log.metadata.common.client.", NO_CLIENTS),
    ("remote.log.metadata.consume.wait.ms", NO_CLIENTS),
    ("remote.log.metadata.consumer.", NO_CLIENTS),
    ("remote.log.metadata.initialization.", Ignored("the broker retries until the topic is available")),
    ("remote.log.metadata.producer.", NO_CLIENTS),
    ("remote.log.metadata.topic.min.isr", Honored(None)),
    ("remote.log.metadata.topic.num.partitions", Honored(None)),
    ("remote.log.metadata.topic.replication.factor", Honored(None)),
    ("remote.log.metadata.topic.retention.ms", Honored(None)),
];

/// The config keys that set the prefixes of the two tables, and their defaults.
pub const PREFIXES: [(&str, &str); 2] = [
    ("remote.log.storage.manager.impl.prefix", "rsm.config."),
    ("remote.log.metadata.manager.impl.prefix", "rlmm.config."),
];

/// The plug-in keys of one configuration. Its values need not be valid.
pub struct PluginKeys {
    /// In the order of [`PREFIXES`].
    prefixes: [String; 2],
    is_enabled: bool,
    has_url: bool,
    provider: Option<Provider>,
}

/// The properties of a known key.
#[derive(Debug, PartialEq, Eq)]
pub struct PluginKey {
    /// `true` if the value must not be shown.
    pub is_secret: bool,
    /// The reason why the key has no effect, if so.
    pub why_ignored: Option<&'static str>,
}

impl PluginKeys {
    /// Returns the plug-in's keys, with the prefixes that `config` sets.
    pub fn of(config: &StaticConfig) -> Self {
        let prefixes = PREFIXES.map(|(key, default)| config.get(key).map_or(default, str::trim).to_owned());
        let has_url = config.get(URL_KEY).is_some();
        Self {
            is_enabled: has_url || config.get("remote.log.storage.system.enable").is_some_and(is_true),
            has_url,
            provider: config.get(&format!("{}{BACKEND}", prefixes[0])).and_then(Provider::of_backend),
            prefixes,
        }
    }

    /// Returns the properties of `key`, or `None` if neither plug-in has it. It includes the key that selects
    /// the plug-in.
    pub fn get(&self, key: &str) -> Option<PluginKey> {
        let find = |prefix: &str, table: &[(&'static str, Effect)]| {
            let key = key.strip_prefix(prefix)?;
            table
                .iter()
                .copied()
                .find(|(name, _)| key == *name || name.ends_with('.') && key.starts_with(name))
        };

        let of_storage = find(&self.prefixes[0], STORAGE_KEYS);
        let of_storage = of_storage.or((key == CLASS_KEY).then_some((CLASS_KEY, Honored(None))));
        let (name, effect) = of_storage.or_else(|| find(&self.prefixes[1], METADATA_KEYS))?;

        let why_ignored = match effect {
            _ if !self.is_enabled => Some("remote.log.storage.system.enable is not true"),
            _ if self.has_url && of_storage.is_some() => {
                Some("ottla.remote.storage.url replaces the plug-in")
            }
            Ignored(reason) => Some(reason),
            Honored(Some(provider)) | Secret(provider)
                if self.provider.is_some_and(|selected| selected != provider) =>
            {
                Some("the key belongs to another storage backend")
            }
            Honored(_) | Secret(_) => None,
        };

        // The open-ended groups of keys include passwords and JAAS entries.
        Some(PluginKey { is_secret: matches!(effect, Secret(_)) || name.ends_with('.'), why_ignored })
    }

    /// Returns the known key that is most likely meant by the unknown `key`.
    pub(crate) fn suggestion(&self, key: &str) -> Option<String> {
        let tables = self.prefixes.iter().zip([STORAGE_KEYS, METADATA_KEYS]);
        let known =
            tables.flat_map(|(prefix, table)| table.iter().map(move |(name, _)| format!("{prefix}{name}")));
        let known = known.filter(|known| !known.ends_with('.'));
        let (distance, nearest) = known.map(|known| (strsim::osa_distance(key, &known), known)).min()?;

        // The plug-in's own README has `storage.key.prefix` for `key.prefix`.
        let shorter = key.replacen("storage.", "", 1);
        if self.get(&shorter).is_some() { Some(shorter) } else { (distance <= 3).then_some(nearest) }
    }
}
