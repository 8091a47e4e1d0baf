//! UpdateFeatures. Source: Kafka `FeatureControlManager`, `QuorumController.updateFeatures`.
//!
//! The quorum owns `kraft.version`. Upgrading it writes control records, which are outside this crate.

use std::collections::BTreeMap;

use ottla_protocol::error::ErrorCode;
use ottla_protocol::messages::config_record::ConfigRecord;
use ottla_protocol::messages::feature_level_record::FeatureLevelRecord;
use ottla_protocol::messages::metadata_record::MetadataRecord;
use ottla_protocol::messages::no_op_record::NoOpRecord;
use ottla_protocol::messages::update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest};
use ottla_protocol::messages::update_features_response::{UpdatableFeatureResult, UpdateFeaturesResponse};
use ottla_protocol::types::BrokerId;

use super::{Controller, Outcome, RequestContext};
use crate::api_error::ApiError;
use crate::bootstrap::cluster_min_insync_replicas;
use crate::config::DEAD_LETTER_TOPIC;
use crate::features::{
    ELIGIBLE_LEADER_REPLICAS_VERSION, KRAFT_VERSION, METADATA_VERSION, MetadataVersion, SHARE_VERSION,
    VersionRange, feature_by_name, supported_features,
};
use crate::image::{ConfigResource, ConfigResourceType};

// The values of the request's `UpgradeType`.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

/// The first level of `share.version` that has dead letters.
const DEAD_LETTERS_LEVEL: i16 = 2;

/// The quorum's state of `kraft.version`, as input to [`Controller::update_features`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KRaftFeature {
    /// The current level.
    pub level: i16,
    /// The reason why the quorum cannot upgrade to the requested level, or `None` if it can.
    pub rejection: Option<String>,
}

impl Controller {
    /// Handles an UpdateFeatures request. Either all updates are applied or none. If the request succeeds,
    /// the caller performs any upgrade of `kraft.version`.
    #[must_use]
    pub fn update_features(
        &self,
        request: &UpdateFeaturesRequest,
        kraft: &KRaftFeature,
        context: &RequestContext<'_>,
    ) -> Outcome<UpdateFeaturesResponse> {
        // Dependencies between features are checked against the levels after all updates of the request.
        let mut proposed = self.latest.features.finalized();
        proposed.insert(METADATA_VERSION.to_string(), self.metadata_version().level());
        proposed.extend(
            request.feature_updates.iter().map(|update| (update.feature.clone(), update.max_version_level)),
        );

        let mut records = Vec::new();
        for update in &request.feature_updates {
            match self.update_feature(update, kraft, context.api_version, &proposed) {
                Ok(record) => records.extend(record),
                Err(error) => return error_outcome(&error),
            }
        }

        let enables_elr = |update: &FeatureUpdateKey| {
            update.feature == ELIGIBLE_LEADER_REPLICAS_VERSION && update.max_version_level > 0
        };
        if request.feature_updates.iter().any(enables_elr) {
            // These records must precede the one that enables ELR.
            records.splice(..0, self.elr_safety_records());
        }
        if request.validate_only {
            records.clear();
        }

        // From version 2 on, the response has only the top-level error code.
        let shown = if context.api_version <= 1 { request.feature_updates.as_slice() } else { &[] };
        let results = shown.iter().map(|update| UpdatableFeatureResult {
            feature: update.feature.clone(),
            error_code: 0,
            error_message: None,
        });
        Outcome::atomic(records, UpdateFeaturesResponse { results: results.collect(), ..Default::default() })
    }

    /// Sets the ids of the current voters, each of which must be registered before a feature can change.
    pub fn set_quorum_node_ids(&mut self, ids: Vec<BrokerId>) {
        self.config.quorum_node_ids = ids;
    }

    /// Validates one update, and returns its record if it needs one. `proposed` are the levels after the
    /// request.
    fn update_feature(
        &self,
        update: &FeatureUpdateKey,
        kraft: &KRaftFeature,
        api_version: i16,
        proposed: &BTreeMap<String, i16>,
    ) -> Result<Option<MetadataRecord>, ApiError> {
        let name = update.feature.as_str();
        let level = update.max_version_level;
        let reject = |reason: &str| {
            let message = format!("Invalid update version {level} for feature {name}. {reason}");
            Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, message))
        };

        // Version 0 has only the `allow_downgrade` flag.
        let upgrade_type = match (api_version, update.allow_downgrade) {
            (0, true) => SAFE_DOWNGRADE,
            (0, false) => UPGRADE,
            _ => update.upgrade_type,
        };
        if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&upgrade_type) {
            return reject("The controller does not support the given upgrade type.");
        }
        if level < 0 {
            return reject("A feature version cannot be less than 0.");
        }
        if let Some(reason) = self.reason_not_supported(name, level) {
            return reject(&reason);
        }

        let is_kraft_version = name == KRAFT_VERSION;
        let current = if is_kraft_version { kraft.level } else { self.latest.features.level(name) };
        if level < current && upgrade_type == UPGRADE {
            return reject(
                "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe \
                 downgrade.",
            );
        }
        if level > current && upgrade_type != UPGRADE {
            return reject("Can't downgrade to a newer version.");
        }
        if level != current && self.latest.is_zookeeper_rollback_enabled() {
            return reject(
                "Feature levels cannot change while the cluster can be rolled back to ZooKeeper. Run `ottla \
                 migrate finalize` first.",
            );
        }

        if is_kraft_version {
            return match upgrade_type {
                UPGRADE => match &kraft.rejection {
                    Some(reason) => reject(reason),
                    // Write a `NoOpRecord`, so that the response has a commit to wait for.
                    None => Ok(Some(NoOpRecord::default().into())),
                },
                _ if level == current => Ok(None),
                _ => reject("Can't downgrade the version of this feature."),
            };
        }

        if name == METADATA_VERSION {
            self.check_metadata_version(level, upgrade_type)?;
        } else {
            let Some(feature) = feature_by_name(name) else {
                return reject("This feature cannot be changed here.");
            };
            if let Some(reason) = feature.unmet_dependency(level, proposed) {
                return reject(&reason);
            }
        }

        if name == SHARE_VERSION && upgrade_type != UNSAFE_DOWNGRADE {
            self.check_dead_letters_continue(level)?;
        }
        Ok(Some(FeatureLevelRecord { name: name.to_string(), feature_level: level }.into()))
    }

    /// Checks that a new level of `share.version` turns off the dead letters of no group.
    fn check_dead_letters_continue(&self, level: i16) -> Result<(), ApiError> {
        let current = self.latest.features.level(SHARE_VERSION);
        if level >= DEAD_LETTERS_LEVEL || current < DEAD_LETTERS_LEVEL {
            return Ok(());
        }

        let configs = &self.latest.configs;
        let Some((group, _)) = configs.groups().find(|(group, _)| configs.dead_letter_topic(group).is_some())
        else {
            return Ok(());
        };
        let message = format!(
            "The group {group:.249} has a dead-letter topic, and would drop its failed records with \
             {SHARE_VERSION} {level}. Delete {DEAD_LETTER_TOPIC} of every group first, or accept that with \
             the option --unsafe."
        );
        Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message))
    }

    /// Checks a new level of `metadata.version`. A downgrade must not cross a change of the metadata's
    /// format.
    fn check_metadata_version(&self, level: i16, upgrade_type: i8) -> Result<(), ApiError> {
        let reject = |message: String| Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, message));
        let current = self.metadata_version();
        let Some(new) = MetadataVersion::from_level(level) else {
            let min = MetadataVersion::MINIMUM.level();
            let max = MetadataVersion::LATEST_TESTING.level();
            return reject(format!(
                "Invalid metadata.version {level}. Valid versions are from {min} to {max}."
            ));
        };
        if new >= current || !new.format_changed_between(current) {
            return Ok(());
        }

        let reason = if upgrade_type == UNSAFE_DOWNGRADE {
            "Unsafe metadata downgrade is not supported in this version."
        } else {
            "Refusing to perform the requested downgrade because it might delete metadata information."
        };
        reject(format!(
            "Unsupported metadata.version downgrade from {} to {level}. {reason}",
            current.level()
        ))
    }

    /// Returns the reason if this controller, a registered broker or another controller does not support the
    /// level.
    fn reason_not_supported(&self, name: &str, level: i16) -> Option<String> {
        let own = supported_features().get(name).copied();
        let local = format!("Local controller {}", self.config.node_id);
        if let Some(reason) = reason_out_of_range(&local, own, level) {
            return Some(reason);
        }

        for broker in self.latest.cluster.brokers.values() {
            let range = broker.features.get(name).copied();
            if let Some(reason) = reason_out_of_range(&format!("Broker {}", broker.id), range, level) {
                return Some(reason);
            }
        }

        if !self.metadata_version().is_controller_registration_supported() {
            return None;
        }
        let others = self
            .latest
            .cluster
            .controllers
            .values()
            .filter(|controller| controller.id != self.config.node_id);
        for controller in others {
            let range = controller.features.get(name).copied();
            if let Some(reason) = reason_out_of_range(&format!("Controller {}", controller.id), range, level)
            {
                return Some(reason);
            }
        }

        let known =
            |id: &BrokerId| *id == self.config.node_id || self.latest.cluster.controllers.contains_key(id);
        let missing = self.config.quorum_node_ids.iter().find(|id| !known(id))?;
        Some(format!("controller {missing} has not registered, and may not support this feature"))
    }

    /// Returns the records that prepare for enabling ELR, which requires `min.insync.replicas` to be set
    /// cluster-wide and not per broker.
    fn elr_safety_records(&self) -> Vec<MetadataRecord> {
        const KEY: &str = "min.insync.replicas";

        let mut records = Vec::new();
        let cluster = self.latest.configs.get(&ConfigResource::cluster_default());
        if cluster.is_none_or(|configs| !configs.contains_key(KEY)) {
            records.push(cluster_min_insync_replicas(self.static_min_insync_replicas()));
        }

        let of_brokers = self.latest.configs.iter().filter(|(resource, configs)| {
            resource.kind == ConfigResourceType::Broker
                && !resource.name.is_empty()
                && configs.contains_key(KEY)
        });
        records.extend(of_brokers.map(|(resource, _)| {
            let record = ConfigRecord {
                resource_type: resource.kind.id(),
                resource_name: resource.name.to_string(),
                name: KEY.to_string(),
                value: None,
            };
            record.into()
        }));
        records
    }
}

fn reason_out_of_range(node: &str, range: Option<VersionRange>, level: i16) -> Option<String> {
    let range = range.unwrap_or_default();
    if range.contains(level) {
        return None;
    }
    if range.max == 0 {
        return Some(format!("{node} does not support this feature."));
    }
    Some(format!("{node} only supports versions {range}"))
}

fn error_outcome(error: &ApiError) -> Outcome<UpdateFeaturesResponse> {
    let message = format!(
        "The update failed for all features since the following feature had an error: {}",
        error.text()
    );
    Outcome::unchanged(UpdateFeaturesResponse {
        error_code: error.code.into(),
        error_message: Some(message),
        ..Default::default()
    })
}
