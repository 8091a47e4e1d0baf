//! Producer, consumer and admin client for Ottla, Apache Kafka and other brokers that implement the Kafka
//! protocol.
//!
//! The API is async and runs on a current-thread or multi-thread tokio runtime. A [`Client`] is the handle to
//! a cluster: it pools connections, caches metadata and retries retriable errors. Producers, consumers and
//! admin clients are built on it.
//!
//! | to | use |
//! |---|---|
//! | produce records without loss, duplicates or reordering | [`Producer`] |
//! | produce records and commit consumed offsets atomically (exactly once) | [`TransactionalProducer`] |
//! | read records, alone or in a group | [`Consumer`] |
//! | share the records of a queue among workers, and acknowledge each | [`ShareConsumer`] |
//! | manage topics, configs, offsets, groups, users, ACLs and quotas | [`Admin`] |
//! | send any request to one broker | [`Connection`] and the messages of `ottla_protocol` |
//!
//! ```no_run
//! use std::time::Duration;
//! use ottla_client::{Client, Consumer, NewTopic, Producer, Record, StartOffset};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect("localhost:9092").await?;
//! client.admin().create_topic(&NewTopic::new("greetings").partitions(3)).await?;
//!
//! let producer = Producer::builder(&client).start();
//! let delivery = producer.send(Record::new("greetings").key("en").value("hello")).await?;
//! println!("delivered to partition {}", delivery.await?.partition);
//! producer.close().await;
//!
//! let mut consumer = Consumer::builder(&client).build();
//! consumer.assign_topic("greetings", StartOffset::Earliest).await?;
//! for record in consumer.poll(Duration::from_secs(5)).await? {
//!     println!("{:?}: {:?}", record.key, record.value);
//! }
//! consumer.close().await;
//! client.close().await;
//! # Ok(()) }
//! ```
//!
//! Every spawned task has an owner. The owner's `close` waits for the task, and dropping the owner aborts it.

mod address;
mod admin;
mod backoff;
mod bootstrap;
mod client;
mod cluster;
mod connection;
mod consumer;
mod dial;
mod error;
mod fetch;
mod partitioner;
mod producer;
mod random;
mod record;
mod resolver;
mod sasl;
mod share_consumer;
mod task;
#[cfg(test)]
mod test_broker;
mod transport;
mod versions;

pub use address::{Address, ParseAddressError};
pub use admin::{
    Acl, AclFilter, AclOperation, AclPermission, Admin, BrokerDescription, ClusterDescription,
    CommittedOffset, ConfigChange, ConfigEntry, ConfigResource, ConfigSource, ConfigSynonym, CreatedTopic,
    DelegationToken, EachResult, ElectionType, FeatureDescription, GroupDescription, GroupListing,
    GroupMember, GroupReset, HangingTransaction, IsolationLevel, ListedOffset, LogDir, LogDirReplica,
    NewDelegationToken, NewTopic, OffsetSpec, PatternType, PlannedOffset, ProducerState, QuorumDescription,
    QuorumReplica, QuotaEntity, Reassignment, ResetError, ResetTo, ResourceType, ScramCredential,
    ShareGroupOffset, TransactionDescription, TransactionFilter, TransactionListing, UpgradeType,
};
pub use bootstrap::BootstrapList;
pub use client::{AutoCreate, Client, ClientBuilder, ClientOptions};
pub use cluster::{Broker, Cluster, Partition, Topic};
pub use connection::{
    Connection, ConnectionOptions, Impersonation, InFlight, InFlightFrame, OneWay, Pipeline, connect_stream,
};
pub use consumer::{
    BatchFault, ConsumeError, Consumer, ConsumerBuilder, ConsumerOptions, GroupLock, GroupOptions,
    OffsetReset, StartOffset,
};
pub use dial::connect_tcp;
pub use error::{
    ApiError, AuthenticationError, CloseReason, ConnectError, ConnectFailure, Error, RequestError,
};
pub use fetch::TopicFetch;
pub use ottla_protocol::record::reader::{ReadError, RecordReader};
pub use ottla_protocol::record::records::{Headers, RecordHeader};
pub use ottla_protocol::record::{Compression, TimestampType};
pub use ottla_protocol::scram::ScramMechanism;
pub use ottla_protocol::time::Timestamp;
pub use ottla_protocol::types::Offset;
pub use ottla_protocol::types::TopicPartition;
pub use ottla_security::tls::{ClientTls, TlsConfigError};
pub use partitioner::{murmur2, partition_for_key};
pub use producer::{
    Acks, Delivery, GroupMetadata, ProduceError, Producer, ProducerBuilder, ProducerOptions, RecordMetadata,
    Transaction, TransactionError, TransactionalProducer,
};
pub use record::{ConsumerRecord, Header, Record};
pub use resolver::Resolver;
pub use sasl::{Sasl, SecurityConfigError};
pub use share_consumer::{
    AcknowledgeType, ShareConsumer, ShareConsumerBuilder, ShareConsumerOptions, ShareRecord,
};
pub use transport::{BoxReader, BoxWriter, OpenFuture, Transport};
pub use versions::ApiVersions;

/// The future of a call. The body of an `async fn` is compiled again in every crate that awaits it, and a
/// boxed future only here, which saves megabytes of code for one allocation per call.
pub type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;
