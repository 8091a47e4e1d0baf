//! The events of the simulation.

use ottla_broker::message::JobQueue;
use ottla_broker::node::NodeJob;
use ottla_broker::shard::job::Job;

use crate::kernel::TaskId;
use crate::network::{Frame, LinkId};
use crate::process::{Message, MirrorCall};
use crate::tiering::TieringEvent;

/// A scheduled event.
pub enum Event {
    /// A client task's timer fires.
    Wake(TaskId),
    /// A request reaches a node.
    Request {
        /// The connection.
        link: LinkId,
        /// The request.
        frame: Frame,
    },
    /// A node learns that the remote side has closed a connection.
    HangUp(LinkId),
    /// A response reaches a client.
    Response {
        /// The connection.
        link: LinkId,
        /// The response frame, including its length prefix.
        bytes: Vec<u8>,
    },
    /// The initiator of a connection learns that it was reset.
    Reset(LinkId),
    /// A node's inter-broker timer fires, for request timeouts and reconnects.
    Peers {
        /// Index of the node.
        machine: usize,
        /// Incarnation of its process.
        incarnation: u64,
    },
    /// A thread of a node runs.
    Thread {
        /// Index of the node.
        machine: usize,
        /// Incarnation of its process.
        incarnation: u64,
        /// The thread: 0 is the control plane, and the shards follow.
        thread: usize,
    },
    /// A disk job runs.
    Job {
        /// Index of the node.
        machine: usize,
        /// Incarnation of its process.
        incarnation: u64,
        /// The job.
        work: Work,
    },
    /// A job starts to call the object store, and runs after the store's latency.
    RemoteJob {
        /// Index of the node.
        machine: usize,
        /// Incarnation of its process.
        incarnation: u64,
        /// The job.
        work: Work,
    },
    /// A message reaches a thread of a node.
    Message {
        /// Index of the node.
        machine: usize,
        /// Incarnation of its process.
        incarnation: u64,
        /// The receiving thread.
        thread: usize,
        /// The message.
        message: Message,
    },
    /// A mirror's fetcher calls a shard of its node.
    Mirror {
        /// Index of the node.
        machine: usize,
        /// The call.
        call: Box<MirrorCall>,
    },
    /// The audit log's copier reads the metadata log of its node.
    ReadMetadata {
        /// Index of the node.
        machine: usize,
        /// The read.
        read: ottla_broker::node::MetadataRead,
    },
    /// A node's process is started, if it is not running.
    Start(usize),
    /// The fault with this number is injected.
    Fault(u32),
    /// A fault hits a node that has just reached a mark.
    AimedFault {
        /// Index of the node.
        machine: usize,
        /// The number of the fault.
        number: u32,
        /// The generator of its draws.
        random: crate::random::Random,
    },
    /// A temporary fault ends.
    FaultEnd(FaultEnd),
    /// The next step of a node replacement is due.
    Replace,
    /// The next step of repairing a corrupt replica is due.
    Repair,
    /// The next check of a corrupt metadata log is due.
    RepairMetadata,
    /// The next step of a feature change is due.
    ChangeFeature,
    /// The next step of the operator who makes mistakes is due.
    Operate,
    /// A fault of the object store or a check of tiered storage is due.
    Tiering(TieringEvent),
    /// The run enters its next phase.
    NextPhase,
}

/// A job for a disk thread.
pub enum Work {
    /// A job of the control plane.
    Node(Box<NodeJob>),
    /// A job of the shard on this thread.
    Shard(usize, Box<Job>),
}

impl Work {
    /// Returns `true` if the job calls the object store.
    #[must_use]
    pub fn is_remote(&self) -> bool {
        use JobQueue::{RemoteCopy, RemoteExpiration, RemoteRead};
        matches!(self, Self::Shard(_, job) if matches!(job.queue(), RemoteRead | RemoteCopy | RemoteExpiration))
    }
}

/// The end of a temporary fault.
#[derive(Clone, Copy, Debug)]
pub enum FaultEnd {
    /// A node's disk has free space again.
    DiskFull(usize),
    /// The files that have nearly filled a node's disks are removed.
    LowSpace(usize),
    /// A node's disk returns to normal speed.
    SlowDisk(usize),
    /// The network returns to normal conditions.
    Network,
}
