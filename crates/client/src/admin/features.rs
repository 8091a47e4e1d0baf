//! Admin operations on feature levels (KIP-584).

use std::ops::RangeInclusive;

use ottla_protocol::messages::update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest};

use super::Admin;
use crate::BoxFuture;
use crate::error::{ApiError, Error};
use crate::versions::Negotiation;

/// The direction in which feature levels change. Source: Kafka `FeatureUpdate.UpgradeType`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeType {
    /// To a higher level.
    Upgrade = 1,
    /// To a lower level, if that loses no metadata.
    SafeDowngrade = 2,
    /// To a lower level, even if groups then drop the records that would have become dead letters.
    UnsafeDowngrade = 3,
}

/// One feature of a cluster, such as `metadata.version`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureDescription {
    /// The feature's name, such as `metadata.version`.
    pub name: String,
    /// The cluster's finalized level. 0 means disabled.
    pub level: i16,
    /// The levels that the responding broker supports.
    pub supported: RangeInclusive<i16>,
}

impl Admin {
    /// Returns the features that any one broker reports, sorted by name.
    pub fn describe_features(&self) -> BoxFuture<'_, Result<Vec<FeatureDescription>, Error>> {
        Box::pin(async move {
            // Send ApiVersions again, because the levels may have changed since the connection's handshake.
            let (request, _) = Negotiation::new().next_request();
            let response = self.client.send_to_any(&request).await?;
            ApiError::check(response.error_code, None)
                .map_err(|error| Error::api("describe the features", error))?;

            let finalized = response.finalized_features;
            let features = response.supported_features.into_iter().map(|feature| FeatureDescription {
                level: finalized
                    .iter()
                    .find(|enabled| enabled.name == feature.name)
                    .map_or(0, |enabled| enabled.max_version_level),
                supported: feature.min_version..=feature.max_version,
                name: feature.name,
            });

            let mut features: Vec<_> = features.collect();
            features.sort_by(|a, b| a.name.cmp(&b.name));
            Ok(features)
        })
    }

    /// Changes features to the given levels.
    ///
    /// Errors: `INVALID_UPDATE_VERSION` if a level is in the other direction, a node does not support it, or
    /// a downgrade would lose metadata.
    pub fn update_features<'a>(
        &'a self,
        levels: &'a [(&'a str, i16)],
        upgrade_type: UpgradeType,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { self.send_feature_updates(levels, upgrade_type, false).await })
    }

    /// Returns the result that [`Admin::update_features`] would return, without changing anything.
    pub fn validate_features<'a>(
        &'a self,
        levels: &'a [(&'a str, i16)],
        upgrade_type: UpgradeType,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { self.send_feature_updates(levels, upgrade_type, true).await })
    }

    async fn send_feature_updates(
        &self,
        levels: &[(&str, i16)],
        upgrade_type: UpgradeType,
        validate_only: bool,
    ) -> Result<(), Error> {
        let update = |&(name, max_version_level): &(&str, i16)| FeatureUpdateKey {
            feature: name.to_owned(),
            max_version_level,
            upgrade_type: upgrade_type as i8,
            ..Default::default()
        };
        let request = UpdateFeaturesRequest {
            feature_updates: levels.iter().map(update).collect(),
            validate_only,
            ..Default::default()
        };

        let what = "update the features";
        self.client
            .retry(what, || async {
                let response = self.client.send_to_any(&request).await?;

                // Before version 2, each feature has its own result.
                let results =
                    response.results.into_iter().map(|result| (result.error_code, result.error_message));
                std::iter::once((response.error_code, response.error_message))
                    .chain(results)
                    .try_for_each(|(code, message)| ApiError::check(code, message))
                    .map_err(|error| Error::api(what, error))
            })
            .await
    }
}
