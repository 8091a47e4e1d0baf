//! The meaning of the log lines that programs read, independent of their wording.

use std::error::Error;
use std::net::IpAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_protocol::types::{BrokerId, Offset};
use ottla_storage::io::Disk;
use ottla_storage::layout::PARTITION_METADATA;

/// The meaning of a log line. Attach it as `event = LogEvent::NodeStatus.as_field()`.
///
/// It implements `Error` because that is the only kind of `tracing` field whose type a subscriber can
/// recover.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogEvent {
    /// A read of a local log has met corruption that is not a corrupt range of a segment.
    #[error("corrupt log")]
    CorruptLog(FailedRead),
    /// A corrupt range of a local log is replaced with the batches of another replica.
    #[error("repaired log")]
    RepairedLog(FailedRead),
    /// Records in remote storage are missing or corrupt.
    #[error("corrupt remote log")]
    CorruptRemoteLog(FailedRead),
    /// A coordinator cannot load its log, because it cannot decode a record.
    #[error("unreadable record")]
    UnreadableRecord(FailedRead),
    /// This node has contacted a node of another cluster.
    #[error("cluster id mismatch")]
    ClusterIdMismatch {
        /// The other node.
        node: ForeignNode,
        /// The id of its cluster, if it has sent one.
        cluster_id: Option<String>,
    },
    /// Records are kept in this `-stray` directory, because no partition of this broker has them.
    #[error("stray replica")]
    StrayReplica {
        /// The directory.
        path: PathBuf,
        /// `true` if they may have been committed in a partition that still exists, whose leader lacks them.
        is_divergent: bool,
    },
    /// Records that the leader lacks were truncated, and did not fit in a `-stray` directory.
    #[error("discarded records")]
    DiscardedRecords {
        /// The partition directory.
        path: PathBuf,
        /// Their offsets.
        offsets: Range<Offset>,
    },
    /// The only replica of a partition has lost its files, and continues without their records.
    #[error("lost records")]
    LostRecords(FailedRead),
    /// The active controller rejects a running process, because another one runs with its node id.
    #[error("duplicate node id")]
    DuplicateNode {
        /// The node id.
        id: BrokerId,
        /// The address from which the rejected process connects.
        address: IpAddr,
    },
    /// This node has started, stopped, paused, or lost or regained its controller. The message names no
    /// topic, group, user or address, so that every viewer may see it.
    #[error("node status")]
    NodeStatus,
}

/// A read that has failed permanently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedRead {
    /// The name of the topic.
    pub topic: String,
    /// The index of the partition.
    pub partition: i32,
    /// The offset of the read, if it is known.
    pub offset: Option<Offset>,
    /// The cause. It may name a file or an object.
    pub cause: String,
}

/// A node of another cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForeignNode {
    /// The controller with which this broker tries to register.
    Controller,
    /// The node on this host, which has sent or rejected a request.
    Host(String),
    /// The seed at this `host:port`. Seeds are probed only at startup.
    Seed(String),
}

impl LogEvent {
    /// Returns the event as the value of a `tracing` field.
    pub fn as_field(&self) -> &(dyn Error + 'static) {
        self
    }
}

/// Logs that a replica directory is kept at `path`, although no partition uses it for this `reason`.
pub(crate) fn report_stray(path: &Path, reason: &dyn std::fmt::Display) {
    log_stray(path, false, reason);
}

/// Like [`report_stray`], for a directory from an earlier run.
pub(crate) fn report_earlier_stray(disk: &dyn Disk, path: &Path) {
    // A copy of truncated records has only segment files, whereas a replica's directory has its topic id.
    let is_divergent = !disk.exists(&path.join(PARTITION_METADATA)).unwrap_or(false);
    log_stray(path, is_divergent, &"it is left from an earlier run");
}

fn log_stray(path: &Path, is_divergent: bool, reason: &dyn std::fmt::Display) {
    tracing::warn!(
        event = LogEvent::StrayReplica { path: path.to_path_buf(), is_divergent }.as_field(),
        path = %path.display(),
        %reason,
        "stray replica directory is kept; `ottla doctor --remove-strays` deletes it"
    );
}
