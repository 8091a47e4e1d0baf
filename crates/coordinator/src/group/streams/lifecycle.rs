//! How groups come from the log, learn of topics and settings, and go.

use std::sync::Arc;

use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::ConfigResourceType;

use super::super::consumer::TopicsView;
use super::super::coordinator::{GroupCoordinator, Shared};
use super::settings::StreamsGroupConfig;
use super::{Change, StreamsGroup};

impl GroupCoordinator {
    /// Replays a record of the log. Source: the `replay` functions of Kafka `GroupMetadataManager`.
    pub(in super::super) fn load_streams(&mut self, group_id: &str, change: Change) {
        if matches!(change, Change::Group(None)) {
            self.streams_groups.remove(group_id);
            return;
        }
        if !change.is_tombstone() && !self.streams_groups.contains_key(group_id) {
            let id = self.known_id(group_id).unwrap_or_else(|| group_id.into());
            // A simple group has no record of its own that could be deleted.
            self.groups.remove(&id);
            self.streams_groups.insert(Arc::clone(&id), StreamsGroup::new(id, &self.shared.memory));
        }
        if let Some(group) = self.streams_groups.get_mut(group_id) {
            group.replay(change);
        }
    }

    /// Groups may have other settings than before; `changes` is what the image differs in, `None` if anything may.
    pub(in super::super) fn read_streams_settings(&mut self, changes: Option<&MetadataChanges>) {
        let Self { streams_groups, topics, shared, .. } = self;
        let config = &shared.config.streams;
        let Some(changes) = changes else {
            for group in streams_groups.values_mut() {
                group.read_settings(config, topics.image());
            }
            return;
        };
        let groups = changes.configs.iter().filter(|resource| resource.kind == ConfigResourceType::Group);
        for resource in groups {
            if let Some(group) = streams_groups.get_mut(&*resource.name) {
                group.read_settings(config, topics.image());
            }
        }
    }

    /// The broker's settings have changed.
    pub(in super::super) fn configure_streams_groups(&mut self, config: StreamsGroupConfig) {
        self.shared.config.streams = config;
        self.read_streams_settings(None);
    }
}

impl StreamsGroup {
    /// The log is replayed: the sessions of the members start.
    pub(in super::super) fn loaded(&mut self, shared: &mut Shared, topics: &TopicsView) {
        self.read_settings(&shared.config.streams, topics.image());
        self.watch_all(shared);
    }
}
