//! What can happen in the simulated world.

use ottla_broker::node::NodeJob;
use ottla_broker::shard::job::Job;

use crate::kernel::TaskId;
use crate::network::{Frame, LinkId};
use crate::process::Message;

/// Something that happens at its time.
pub enum Event {
    /// A client's time has come.
    Wake(TaskId),
    /// A request reaches a node.
    Request {
        /// The connection.
        link: LinkId,
        /// The request.
        frame: Frame,
    },
    /// A node hears that a client has closed its connection.
    HangUp(LinkId),
    /// A response reaches a client.
    Response {
        /// The connection.
        link: LinkId,
        /// The response with its size.
        bytes: Vec<u8>,
    },
    /// A client hears that its connection is gone.
    Reset(LinkId),
    /// A node looks whether somebody has waited too long for another.
    Peers {
        /// Which node.
        machine: usize,
        /// In which life of its process.
        life: u64,
    },
    /// A thread of a node runs.
    Thread {
        /// Which node.
        machine: usize,
        /// In which life of its process.
        life: u64,
        /// The control plane is 0, the shards come behind it.
        thread: usize,
    },
    /// A thread for disk work does a job.
    Job {
        /// Which node.
        machine: usize,
        /// In which life of its process.
        life: u64,
        /// What to do.
        work: Work,
    },
    /// Something reaches a thread of a node.
    Message {
        /// Which node.
        machine: usize,
        /// In which life of its process.
        life: u64,
        /// The receiving thread.
        thread: usize,
        /// What it is.
        message: Message,
    },
    /// A node's process is started, if it is not running.
    Start(usize),
    /// Something goes wrong.
    Fault(u32),
    /// Something that went wrong is over.
    Relief(Relief),
    /// The operator who replaces a node looks how far that has come.
    Replace,
    /// The operator looks after a damaged replica.
    Mend,
    /// The next step of a feature change is due.
    ChangeFeature,
    /// The world moves on to its next phase.
    NextPhase,
}

/// Work for a disk thread.
pub enum Work {
    /// Of the control plane.
    Node(Box<NodeJob>),
    /// Of a shard, which is this thread.
    Shard(usize, Box<Job>),
}

/// The end of a fault.
#[derive(Clone, Copy, Debug)]
pub enum Relief {
    /// A node's disk has room again.
    Room(usize),
    /// A node's disk is as fast as before.
    Speed(usize),
    /// The network is calm.
    Calm,
}
