//! Fault that replaces a node with a new one, while other faults continue.
//!
//! ```text
//! brokers  the new one serves ─► the old one's replicas move ─┬─► it is stopped ─► and unregistered
//! voters   the new one votes  ─► the old voter is removed   ──┘   (KIP-853; a static quorum loses a voter)
//! ```
//!
//! The operator polls the cluster and repeats the requests that have not taken effect, because any request
//! may be lost or delayed.

use std::cell::Cell;
use std::rc::Rc;

use ottla_metadata::image::MetadataImage;
use ottla_protocol::error::ErrorCode;
use ottla_protocol::message::Request;
use ottla_protocol::messages::add_raft_voter_request::{AddRaftVoterRequest, Listener};
use ottla_protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use ottla_protocol::messages::unregister_broker_request::UnregisterBrokerRequest;

use crate::client::Client;
use crate::event::Event;
use crate::kernel::{MS, SECOND};
use crate::machine::{DesiredState, Machine, Quorum, VOTERS_MAX, broker_id, voter_endpoint};
use crate::network::ADMIN_USER;
use crate::workload::drain;
use crate::world::World;

/// Progress of a node replacement.
pub struct Replacement {
    old: usize,
    new: usize,
    stage: Stage,
    /// Shared with the requests in flight.
    voters: Rc<Cell<Voters>>,
}

/// The step of the broker replacement that is in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Joining,
    Draining,
    Unregistering,
    Done,
}

/// The voter change that is not yet known to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Voters {
    Static,
    Adding,
    Removing,
    Changed,
}

impl World {
    /// Starts a machine with an empty disk to replace node `old`.
    pub(crate) fn begin_replacement(&mut self, old: usize) {
        let new = self.machines.len();
        let cluster_config = self.machines[old].cluster_config;
        self.machines.push(Machine::new(new, &self.sim, cluster_config));

        let voters = if cluster_config.quorum == Quorum::Static { Voters::Static } else { Voters::Adding };
        self.replacement =
            Some(Replacement { old, new, stage: Stage::Joining, voters: Rc::new(Cell::new(voters)) });

        self.sim.after(MS, Event::Start(new));
        self.sim.after(SECOND, Event::Replace);
    }

    /// Describes the replacement in progress, if there is one.
    pub(crate) fn unfinished_replacement(&self) -> Option<String> {
        let Replacement { old, stage, voters, .. } = self.replacement.as_ref()?;
        (*stage != Stage::Done)
            .then(|| format!("replacement of node {}: {stage:?}, voters {:?}", old + 1, voters.get()))
    }

    /// Returns the voter sets that may be in effect: two during a voter change.
    pub(crate) fn voter_sets(&self) -> Vec<Vec<usize>> {
        if let Some(voter) = self.operator.recovered_voter() {
            return vec![vec![voter]];
        }

        let before: Vec<usize> = (0..self.sim.nodes().min(VOTERS_MAX)).collect();
        let Some(Replacement { old, new, voters, .. }) = &self.replacement else { return vec![before] };
        let both: Vec<usize> = before.iter().copied().chain([*new]).collect();
        let after = both.iter().copied().filter(|voter| voter != old).collect();
        match voters.get() {
            Voters::Static => vec![before],
            Voters::Adding => vec![before, both],
            Voters::Removing => vec![both, after],
            Voters::Changed => vec![after],
        }
    }

    /// Runs one step of the operator. The steps never end, because a late request may register the old node
    /// again or assign it a replica.
    pub(crate) fn replace(&mut self) {
        self.sim.after(self.sim.range(200 * MS, 3 * SECOND), Event::Replace);
        let Some(image) = self.checker.committed_image() else { return };
        let Some(mut replacement) = self.replacement.take() else { return };

        self.change_voters(&replacement);
        if replacement.stage != Stage::Joining {
            self.drain(replacement.old, &image);
        }
        if let Some(stage) = self.change_brokers(&replacement, &image) {
            self.sim.log(|| format!("replacement of node {}: {stage:?}", replacement.old + 1));
            replacement.stage = stage;
        }

        self.replacement = Some(replacement);
    }

    /// Advances the broker replacement. Returns the next stage if it has been reached.
    fn change_brokers(&mut self, replacement: &Replacement, image: &MetadataImage) -> Option<Stage> {
        let Replacement { old, new, .. } = *replacement;
        let is_fenced = |index| image.cluster.broker(broker_id(index)).is_none_or(|broker| broker.fenced);
        match replacement.stage {
            Stage::Joining if is_fenced(new) => None,
            Stage::Joining => {
                self.sim.network.borrow_mut().members[old] = new;
                self.context.history().count("nodes added", 1);
                Some(Stage::Draining)
            }
            Stage::Draining => {
                let mut partitions = image.topics.iter().flat_map(|topic| &topic.partitions);
                let has_replicas =
                    partitions.any(|(_, partition)| partition.replicas.contains(&broker_id(old)));
                let machine = &mut self.machines[old];

                // The old node must run while it has replicas or votes. A late request may give it a replica
                // again.
                if has_replicas || matches!(replacement.voters.get(), Voters::Adding | Voters::Removing) {
                    machine.release(&self.sim);
                    return None;
                }

                machine.hold(&self.sim);
                // Once it is stopped and fenced, it can never join the ISR of a replica that is assigned to
                // it later.
                if machine.process.is_some() || !is_fenced(old) {
                    return None;
                }

                machine.desired_state = DesiredState::Removed;
                Some(Stage::Unregistering)
            }
            Stage::Unregistering | Stage::Done if image.cluster.broker(broker_id(old)).is_some() => {
                self.spawn_request(UnregisterBrokerRequest { broker_id: broker_id(old).0 }, drop);
                None
            }
            Stage::Unregistering => {
                self.context.history().count("nodes removed", 1);
                Some(Stage::Done)
            }
            Stage::Done => None,
        }
    }

    /// Requests the reassignment of some of the old node's replicas, of any topic.
    fn drain(&self, old: usize, image: &MetadataImage) {
        let mut moves = drain::plan(&self.sim, image, old, &drain::Sizes::default());
        moves.retain(|_| self.sim.chance(400));
        if !moves.is_empty() {
            self.spawn_request(drain::request(&self.sim, &moves), drop);
        }
    }

    /// Requests the pending voter change. A leader reports that there is nothing to change only when its
    /// voter set is committed.
    fn change_voters(&self, replacement: &Replacement) {
        let context = self.context.clone();
        let voters = Rc::clone(&replacement.voters);
        let pending = replacement.voters.get();

        // A late response to an earlier step must not move the change back.
        let advance = move |next, what| {
            if voters.get() == pending {
                voters.set(next);
                context.sim.log(|| format!("voters: {next:?}"));
                context.history().count(what, 1);
            }
        };

        match pending {
            Voters::Adding => {
                let at = voter_endpoint(replacement.new);
                let request = AddRaftVoterRequest {
                    cluster_id: None,
                    timeout_ms: 5_000,
                    voter_id: broker_id(replacement.new).0,
                    voter_directory_id: self.machines[replacement.new].directory_id,
                    listeners: vec![Listener { name: at.listener, host: at.host, port: at.port }],
                    ack_when_committed: true,
                };
                self.spawn_request(request, move |response| {
                    if matches!(ErrorCode(response.error_code), ErrorCode::NONE | ErrorCode::DUPLICATE_VOTER)
                    {
                        advance(Voters::Removing, "voters added");
                    }
                });
            }
            // Delay the removal, so that the quorum of four voters gets some faults too.
            Voters::Removing if self.sim.chance(300) || !self.sim.is_working() => {
                let request = RemoveRaftVoterRequest {
                    cluster_id: None,
                    voter_id: broker_id(replacement.old).0,
                    voter_directory_id: self.machines[replacement.old].directory_id,
                };
                self.spawn_request(request, move |response| {
                    if matches!(ErrorCode(response.error_code), ErrorCode::NONE | ErrorCode::VOTER_NOT_FOUND)
                    {
                        advance(Voters::Changed, "voters removed");
                    }
                });
            }
            Voters::Removing | Voters::Static | Voters::Changed => {}
        }
    }

    /// Sends one request to a random node, like a command-line tool, and passes the response to
    /// `on_response`.
    pub(crate) fn spawn_request<R: Request + 'static>(
        &self,
        request: R,
        on_response: impl FnOnce(R::Response) + 'static,
    ) {
        let mut client = Client::with_user(&self.context, "replacement", ADMIN_USER);
        self.sim.spawn(R::NAME, async move {
            if let Ok(response) = client.call(client.any_node(), &request).await {
                on_response(response);
            }
            client.disconnect_all();
        });
    }
}
