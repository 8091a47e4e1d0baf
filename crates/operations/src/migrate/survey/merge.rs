//! The merge of the brokers' views into one survey: a pure function.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use ottla_client::{Address, QuorumDescription, TopicPartition};
use ottla_protocol::collect::CollectTree;
use ottla_protocol::types::BrokerId;
use ottla_reports::health::ReplicaState;

use super::probe::{BrokerView, Responses};
use super::{Node, PartitionState, Survey};

type Nodes = BTreeMap<BrokerId, Node>;

/// Returns the survey of the cluster `cluster_id`. `known` has the nodes of the previous survey.
pub fn merge(known: &Nodes, cluster_id: Option<&str>, responses: &Responses) -> Survey {
    let views = responses.iter().filter_map(|(address, view)| Some((address, view.as_ref().ok()?)));
    let views: Vec<_> = views.filter(|(_, view)| view.cluster_id.as_deref() == cluster_id).collect();

    let quorums = || views.iter().filter_map(|(_, view)| view.quorum.as_ref());
    // A leader that was deposed may still respond for a moment.
    let quorum = quorums().flatten().max_by_key(|quorum| (quorum.leader_epoch, quorum.high_watermark));

    let mut nodes: Nodes = known.iter().map(|(&id, node)| (id, lasting_part(node))).collect_map();
    for (_, view) in &views {
        add_listed_nodes(&mut nodes, view, quorum.is_some());
    }
    if let Some(quorum) = quorum {
        add_quorum(&mut nodes, quorum);
    }

    // A broker that does not follow the metadata log has outdated metadata, so its view is ignored, unless no
    // view is current. Such a broker does not count as ready, so its lag is still noticed.
    let is_current = |address: &Address| {
        nodes.values().any(|node| node.is_caught_up && node.address.as_ref() == Some(address))
    };
    let has_current = views.iter().any(|(address, _)| is_current(address));
    let current: Vec<&BrokerView> = views
        .iter()
        .filter(|(address, _)| !has_current || is_current(address))
        .map(|(_, view)| *view)
        .collect();
    let partitions = merge_partitions(&current);

    // A node with replicas is a broker, even if no view lists it. Kafka 3 omits a broker that has stopped.
    for id in partitions.values().flat_map(|partition| &partition.replicas) {
        node(&mut nodes, *id).is_broker = true;
    }

    for node in nodes.values_mut() {
        if let Some(address) = current.iter().find_map(|view| view.unfenced.get(&node.id)) {
            node.address = Some(address.clone());
            node.is_unfenced = current.iter().all(|view| view.unfenced.contains_key(&node.id));
        }
        add_response(node, cluster_id, responses);
    }

    let is_zookeeper_mode = views.iter().any(|(_, view)| view.quorum.is_none());
    let active_controller = quorum.and_then(|quorum| quorum.leader);
    let quorum_error = (active_controller.is_none() && !is_zookeeper_mode).then(|| {
        let error = quorums().find_map(|quorum| quorum.as_ref().err());
        error.cloned().unwrap_or_else(|| "no broker responds".to_owned())
    });

    let mut features = BTreeMap::new();
    for (name, &level) in current.iter().flat_map(|view| view.versions.features()) {
        let highest = features.entry(name.clone()).or_insert(level);
        *highest = level.max(*highest);
    }
    Survey { nodes, partitions, active_controller, quorum_error, features, is_zookeeper_mode }
}

fn node(nodes: &mut Nodes, id: BrokerId) -> &mut Node {
    nodes.entry(id).or_insert_with(|| Node::new(id))
}

/// Returns the properties of `node` that outlast its process.
fn lasting_part(node: &Node) -> Node {
    Node {
        is_broker: node.is_broker,
        is_controller: node.is_controller,
        is_voter: node.is_voter,
        is_registered: node.is_registered,
        address: node.address.clone(),
        controller_address: node.controller_address.clone(),
        was_reachable: node.was_reachable,
        ..Node::new(node.id)
    }
}

/// Adds the brokers and the voters that `view` lists. `has_quorum` is `true` if any view describes the
/// quorum.
fn add_listed_nodes(nodes: &mut Nodes, view: &BrokerView, has_quorum: bool) {
    for (&id, address) in &view.registered {
        let node = node(nodes, id);
        node.is_broker = true;
        node.is_registered = true;
        node.address.get_or_insert_with(|| address.clone());
    }

    // The voters of `controller.quorum.voters` are obsolete once the quorum is dynamic. So a voter must be
    // confirmed by this view's description of the quorum, unless no broker has one.
    let is_voter = |id| match &view.quorum {
        Some(Ok(quorum)) => quorum.voters.iter().any(|voter| voter.id == id),
        _ => !has_quorum,
    };
    for (&id, address) in view.voter_addresses.iter().filter(|(id, _)| is_voter(**id)) {
        let node = node(nodes, id);
        node.is_controller = true;
        node.is_voter = true;
        node.controller_address = Some(address.clone());
    }
}

/// Sets which nodes are voters, and which of them and of the observers follow the metadata log.
fn add_quorum(nodes: &mut Nodes, quorum: &QuorumDescription) {
    nodes.values_mut().for_each(|node| node.is_voter = false);
    for voter in &quorum.voters {
        let node = node(nodes, voter.id);
        node.is_controller = true;
        node.is_voter = true;
    }

    // A voter with a new disk is listed twice: as a voter with its old disk, and as an observer with its new
    // one. It counts as caught up only with the disk that has the vote.
    let voters = quorum.voters.iter().map(|voter| (voter, true));
    for (replica, is_voter) in voters.chain(quorum.observers.iter().map(|observer| (observer, false))) {
        if replica.id.0 < 0 {
            continue;
        }

        let node = node(nodes, replica.id);
        let state = ReplicaState::of(quorum, replica);
        node.is_fetching |= state != ReplicaState::Away;
        node.is_caught_up |= state == ReplicaState::Up && is_voter == node.is_voter;
    }
}

/// Adds the response from the broker address of `node`, unless another node has sent it.
fn add_response(node: &mut Node, cluster_id: Option<&str>, responses: &Responses) {
    let Some(address) = &node.address else { return };
    match responses.get(address) {
        None => {}
        Some(Err(failure)) => node.record_failure(failure),
        Some(Ok(view)) if view.cluster_id.as_deref() != cluster_id => {
            let other = view.cluster_id.as_deref().unwrap_or_default().escape_debug();
            node.replaced_by = Some(format!("a node of the cluster {other}"));
        }

        // The address belongs to another node if the response lists that one there, and does not list this
        // one.
        Some(Ok(view)) => match view.unfenced.iter().find(|(_, listed)| *listed == address) {
            Some((other, _)) if *other != node.id && !view.unfenced.contains_key(&node.id) => {
                node.replaced_by = Some(format!("node {other}"));
            }
            _ => {
                node.identify(&view.versions, view.ottla_version.clone());
                node.is_serving = true;
                node.is_controller |= view.is_controller;
            }
        },
    }
}

/// Returns the worst case of `views`, so that one current view is enough to reveal a replica that has left
/// an ISR.
fn merge_partitions(views: &[&BrokerView]) -> BTreeMap<TopicPartition, PartitionState> {
    let mut merged = BTreeMap::new();
    for (partition, state) in views.iter().flat_map(|view| &view.partitions) {
        match merged.entry(partition.clone()) {
            Entry::Vacant(entry) => drop(entry.insert(state.clone())),
            Entry::Occupied(entry) => {
                let merged: &mut PartitionState = entry.into_mut();
                merged.isr.retain(|id| state.isr.contains(id));
                let added = state.replicas.iter().filter(|id| !merged.replicas.contains(id));
                merged.replicas.extend(added.collect::<Vec<_>>());

                // If any view has no leader, the partition counts as offline.
                if state.leaders.is_empty() || merged.leaders.is_empty() {
                    merged.leaders.clear();
                } else {
                    merged.leaders.extend(&state.leaders);
                }
            }
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_client::{Offset, QuorumReplica};
    use ottla_protocol::types::LeaderEpoch;

    use super::super::probe::Failure;
    use super::*;

    fn address(id: i32) -> Address {
        Address::new(format!("node-{id}"), 9092)
    }

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    /// Returns the view of a broker that lists `unfenced`, and `isr` for a partition on the voters 1 to 3.
    fn view(unfenced: &[i32], isr: &[i32], epoch: i32, fetching: &[i32]) -> BrokerView {
        let voter = |id| QuorumReplica {
            id: BrokerId(id),
            log_end_offset: Some(Offset(9)),
            directory_id: None,
            since_fetch: Some(Duration::from_secs(if fetching.contains(&id) { 0 } else { 60 })),
            since_caught_up: None,
        };
        let quorum = QuorumDescription {
            leader: Some(BrokerId(fetching[0])),
            leader_address: None,
            listener_name: None,
            leader_epoch: LeaderEpoch(epoch),
            high_watermark: Offset(9),
            voters: (1..=3).map(voter).collect(),
            observers: Vec::new(),
        };
        let unfenced: BTreeMap<_, _> = unfenced.iter().map(|&id| (BrokerId(id), address(id))).collect();
        let state =
            PartitionState { replicas: ids(&[1, 2, 3]), isr: ids(isr), leaders: [BrokerId(1)].into() };
        BrokerView {
            cluster_id: Some("ours".into()),
            registered: unfenced.clone(),
            unfenced,
            partitions: [(TopicPartition::new("t", 0), state)].into(),
            quorum: Some(Ok(quorum)),
            ..BrokerView::default()
        }
    }

    fn survey(known: &Nodes, views: [Option<BrokerView>; 3]) -> Survey {
        let failure = || Failure { message: "refused".into(), is_refused: true };
        let responses = (1..).zip(views).map(|(id, view)| (address(id), view.ok_or_else(failure)));
        merge(known, Some("ours"), &responses.collect())
    }

    fn isr(survey: &Survey) -> Vec<BrokerId> {
        survey.partitions[&TopicPartition::new("t", 0)].isr.clone()
    }

    const ALL: &[i32] = &[1, 2, 3];

    #[test]
    fn replica_is_in_sync_only_if_every_current_broker_lists_it() {
        let stale = || Some(view(ALL, ALL, 1, ALL));
        let fresh = || Some(view(ALL, &[1, 2], 1, ALL));
        for views in [[fresh(), stale(), stale()], [stale(), stale(), fresh()]] {
            assert_eq!(isr(&survey(&Nodes::new(), views)), ids(&[1, 2]));
        }
    }

    #[test]
    fn broker_that_is_cut_off_from_the_quorum_is_not_ready_and_its_metadata_is_ignored() {
        let fresh = || Some(view(&[1, 2], &[1, 2], 2, &[1, 2]));
        let survey = survey(&Nodes::new(), [fresh(), fresh(), Some(view(ALL, &[1, 3], 1, &[3, 1, 2]))]);
        assert_eq!((survey.ids(Node::is_ready), isr(&survey)), (ids(&[1, 2]), ids(&[1, 2])));
        assert_eq!(survey.active_controller, Some(BrokerId(1)));
    }

    #[test]
    fn broker_that_has_just_died_is_not_ready_although_all_metadata_lists_it() {
        let stale = || Some(view(ALL, ALL, 1, ALL));
        assert_eq!(survey(&Nodes::new(), [stale(), stale(), None]).ids(Node::is_ready), ids(&[1, 2]));
    }

    #[test]
    fn stopped_broker_keeps_its_address_although_no_broker_lists_it() {
        let before = survey(&Nodes::new(), [(); 3].map(|()| Some(view(ALL, ALL, 1, ALL))));
        let after = || Some(view(&[1, 2], &[1, 2], 1, &[1, 2]));
        let node = |known| survey(known, [after(), after(), None]).nodes[&BrokerId(3)].clone();
        assert_eq!((node(&before.nodes).state(), node(&before.nodes).host()), ("down", Some("node-3")));
        assert_eq!(node(&Nodes::new()).roles(), "broker,controller");
    }

    #[test]
    fn node_of_another_cluster_or_with_another_id_does_not_count() {
        let before = survey(&Nodes::new(), [(); 3].map(|()| Some(view(ALL, ALL, 1, ALL))));
        let after = || view(&[1, 2], &[1, 2], 1, &[1, 2]);
        let foreign = BrokerView { cluster_id: Some("theirs".into()), ..view(ALL, ALL, 9, ALL) };
        let mut renumbered = after();
        renumbered.unfenced.insert(BrokerId(4), address(3));
        for (view, expected) in [(foreign, "a node of the cluster theirs"), (renumbered, "node 4")] {
            let survey = survey(&before.nodes, [Some(after()), Some(after()), Some(view)]);
            let node = &survey.nodes[&BrokerId(3)];
            assert_eq!((node.state(), node.replaced_by.as_deref()), ("down", Some(expected)));
        }
    }
}
