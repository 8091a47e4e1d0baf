//! Scenarios of the whole control plane on a simulated disk.

mod api;
mod audit;
mod authorization;
mod boot;
mod cluster;
mod configs;
mod crash;
mod directories;
mod large_bootstrap;
mod quorum;
mod quotas;
mod shutdown;
mod snapshots;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_metadata::delta::MetadataChanges;
use ottla_metadata::image::{MetadataImage, Provenance};
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Request;
use ottla_protocol::messages::Message;
use ottla_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use ottla_protocol::messages::create_topics_response::CreateTopicsResponse;
use ottla_protocol::time::{Monotonic, Now, Timestamp};
use ottla_protocol::wire::Reader;
use ottla_storage::io::simulated::SimulatedDisk;

use super::*;
use crate::message::{NodeMessage, NodeRequest, PartitionCheckpoint};
use crate::request::{ConnectionId, RequestContext, RequestId};
use crate::testkit;
use crate::testkit::node::NodeHost as Harness;

fn start_time() -> Now {
    Now { wall: Timestamp(1_795_513_884_161), mono: Monotonic(1_000_000_000) }
}

fn setup(extra: &str) -> NodeSetup {
    let properties = format!("log.dirs=/a,/b\n{extra}");
    NodeSetup { shard_count: 2, ..testkit::node::setup(1, "broker,controller", [9092, 9093], &properties) }
}

fn boot_error(disk: &SimulatedDisk, setup: &NodeSetup) -> BootError {
    match Node::boot(disk.shared(), setup, start_time(), 1) {
        Ok(_) => panic!("the node started"),
        Err(error) => error,
    }
}

impl Harness {
    /// Boots a node, which does not serve yet.
    fn boot_with(disk: &SimulatedDisk, setup: &NodeSetup, seed: u64) -> Result<Self, BootError> {
        Self::boot(disk, setup, start_time(), seed)
    }

    /// Boots a node and runs it until it is ready.
    fn start(disk: &SimulatedDisk, setup: &NodeSetup, seed: u64) -> Self {
        let mut harness = Self::boot_with(disk, setup, seed).unwrap();
        harness.shards_ready();
        harness.run();
        assert!(harness.is_ready);
        harness
    }

    fn create_topic(&mut self, name: &str, partitions: i32) -> CreateTopicsResponse {
        let response = self.call(&create_topics(&[(name, partitions)]), 7);
        assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
        response
    }

    fn stop(mut self) -> SimulatedDisk {
        self.handle(NodeInput::Stop);
        self.poll();
        assert!(matches!(self.effects.pop(), Some(NodeEffect::StopShards)));
        for shard in 0..2 {
            self.handle(NodeInput::FromShard(NodeMessage::ShardStopped {
                shard: ShardId(shard),
                outcome: StopOutcome::Clean,
            }));
        }
        self.run();
        assert!(matches!(self.effects.pop(), Some(NodeEffect::Stopped)), "{:?}", self.effects);
        self.disk
    }

    fn file(&self, path: &str) -> Option<String> {
        let bytes = self.disk.contents(Path::new(path))?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }
}

fn create_topics(topics: &[(&str, i32)]) -> CreateTopicsRequest {
    let topic = |(name, num_partitions): &(&str, i32)| CreatableTopic {
        name: (*name).to_string(),
        num_partitions: *num_partitions,
        replication_factor: 1,
        ..Default::default()
    };
    let topics = topics.iter().map(topic).collect();
    CreateTopicsRequest { topics, timeout_ms: 30_000, validate_only: false }
}

/// Returns the image without the parts that change on a restart: registrations and provenance.
fn lasting(image: &MetadataImage) -> MetadataImage {
    let mut image = image.clone();
    image.provenance = Provenance::default();
    image.cluster = Default::default();
    image
}

fn topic_names(image: &MetadataImage) -> Vec<String> {
    image.topics.iter().map(|topic| topic.name.to_string()).collect()
}
