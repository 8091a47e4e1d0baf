//! The znodes about the cluster, its controller and its brokers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Content, ZnodeError, as_text, encode_json, number_or_text};

/// The content of `/cluster/id`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdZnode {
    /// The cluster id, which need not be a UUID.
    pub id: String,
}

impl Content for ClusterIdZnode {
    const VERSION_MAX: i64 = 1;

    fn encode(&self) -> Vec<u8> {
        encode_json("1", self)
    }
}

/// The content of `/controller`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControllerZnode {
    /// Id of the active controller.
    #[serde(rename = "brokerid")]
    pub broker_id: i32,
    /// Time of the election in milliseconds since the Unix epoch.
    #[serde(default, serialize_with = "as_text", deserialize_with = "number_or_text")]
    pub timestamp: i64,
    /// The quorum's epoch if a KRaft controller holds the znode (KIP-866), and otherwise -1 or absent.
    #[serde(rename = "kraftControllerEpoch", skip_serializing_if = "Option::is_none")]
    pub kraft_controller_epoch: Option<i32>,
}

impl Content for ControllerZnode {
    const VERSION_MAX: i64 = 2;

    fn version(&self) -> i64 {
        if self.kraft_controller_epoch.is_some() { 2 } else { 1 }
    }
}

/// The content of `/controller_epoch`: a bare decimal number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControllerEpochZnode(pub i32);

impl Content for ControllerEpochZnode {
    const VERSION_MAX: i64 = 0;

    fn decode(data: &[u8]) -> Result<Self, ZnodeError> {
        serde_json::from_slice(data).map_err(|_| ZnodeError::Malformed("not a 32-bit number".into()))
    }

    fn encode(&self) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }
}

/// The registration of a running broker, in `/brokers/ids/N`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerZnode {
    /// The advertised listeners, as `NAME://host:port`. Version 1 has only `host` and `port`.
    pub endpoints: Vec<String>,
    /// The security protocol by listener name. Before version 4, each name is its protocol.
    pub listener_security_protocol_map: BTreeMap<String, String>,
    /// The value of `broker.rack`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// Host of the first PLAINTEXT listener, if there is one.
    pub host: Option<String>,
    /// Port of that listener, or -1.
    pub port: i32,
    /// The JMX port, or -1.
    pub jmx_port: i32,
    /// Time of the registration in milliseconds since the Unix epoch.
    #[serde(serialize_with = "as_text", deserialize_with = "number_or_text")]
    pub timestamp: i64,
    /// The supported features. They are present from `inter.broker.protocol.version` 2.7.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub features: Option<BTreeMap<String, BTreeMap<String, i16>>>,
}

impl Content for BrokerZnode {
    const VERSION_MAX: i64 = 5;

    fn version(&self) -> i64 {
        if self.features.is_some() { 5 } else { 4 }
    }
}

/// The last allocated block of producer ids, in `/latest_producer_id_block`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerIdBlockZnode {
    /// Id of the broker that received the block.
    pub broker: i32,
    /// The first id of the block.
    #[serde(serialize_with = "as_text", deserialize_with = "number_or_text")]
    pub block_start: i64,
    /// The last id of the block (inclusive).
    #[serde(serialize_with = "as_text", deserialize_with = "number_or_text")]
    pub block_end: i64,
}

impl Content for ProducerIdBlockZnode {
    const VERSION_MAX: i64 = 1;
}

/// The finalized features (KIP-584), in `/feature`. Apache Kafka defines none for ZooKeeper mode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureZnode {
    /// 1 if feature versioning is enabled, otherwise 0.
    pub status: i32,
    /// The level range by feature name.
    #[serde(default)]
    pub features: BTreeMap<String, BTreeMap<String, i16>>,
}

impl Content for FeatureZnode {
    const VERSION_MAX: i64 = 2;

    fn version(&self) -> i64 {
        1
    }
}

/// The progress of Kafka's own migration to KRaft (KIP-866), in `/migration`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigrationZnode {
    /// Id of the KRaft controller, or -1.
    pub kraft_controller_id: i32,
    /// Epoch of that controller, or -1.
    pub kraft_controller_epoch: i32,
    /// Offset of the last metadata record that ZooKeeper reflects, or -1 before the metadata is copied.
    pub kraft_metadata_offset: i64,
    /// Epoch of that record, or -1.
    pub kraft_metadata_epoch: i32,
}

impl Content for MigrationZnode {
    const VERSION_MAX: i64 = 0;
}
