//! The comparison of the local node with its registration in the running cluster, without I/O.

use ottla_client::Address;
use ottla_config::problem::Problem;
use ottla_operations::migrate::program::Program;
use ottla_operations::migrate::survey::Survey;
use ottla_protocol::collect::CollectTree;
use ottla_server::preflight::{LocalNode, Progress};

use super::abbreviated;
use super::assessment::LiveCluster;

/// Returns a blocker if Ottla would not start as a node that the running cluster has.
pub fn mismatch(node: &LocalNode, live: &LiveCluster) -> Option<Problem> {
    let is_member = live.survey.nodes.contains_key(&node.id);
    let zookeeper = node.zookeeper.as_ref();
    let stored = node.cluster_id.as_ref().map(|id| ("meta.properties", id));
    let own = stored.or_else(|| Some(("ZooKeeper", zookeeper?.cluster_id.as_ref()?)));

    let reason = match (own, &live.cluster_id) {
        (Some((place, own)), Some(running)) if own != running => {
            format!("{place} has the cluster id {own}, but the running cluster has {running}")
        }
        // During a takeover, a broker without replicas is listed only once it runs Ottla.
        _ if zookeeper.is_some_and(|state| state.progress == Progress::Claimed) => return None,
        _ if !is_member => format!(
            "the cluster does not list this node, only {}: start it, or pass the file of one of those",
            abbreviated(live.survey.nodes.keys())
        ),
        // With ZooKeeper, the takeover's own checks cover the directories.
        (None, _) if zookeeper.is_none() => {
            "the directories are empty, but the cluster has this node: check log.dirs".to_owned()
        }
        _ => return None,
    };
    Some(Problem::blocker(format!("node {}", node.id), reason))
}

/// Returns a warning if the node's Kafka has registered an address that Ottla would not advertise. For a
/// listener without a host, each program looks up the name of the machine in its own way.
pub fn changed_addresses(node: &LocalNode, survey: &Survey) -> Option<Problem> {
    let listed = survey
        .nodes
        .get(&node.id)
        .filter(|listed| !listed.program.as_ref().is_some_and(Program::is_ottla))?;

    let is_advertised = |old: &&Address| {
        node.advertised.iter().any(|new| new.host.eq_ignore_ascii_case(&old.host) && new.port == old.port)
    };

    // Metadata has only the listener of the connection. A znode has all of them.
    let registered = listed.address.iter().chain(node.zookeeper.iter().flat_map(|state| &state.registered));
    let lost = registered.filter(|address| !is_advertised(address)).collect_set();
    if lost.is_empty() {
        return None;
    }

    let reason = format!(
        "Kafka has registered {}, but Ottla would advertise {}: set the key to keep the address that \
         clients and certificates know",
        abbreviated(lost),
        abbreviated(&node.advertised)
    );
    Some(Problem::warning("advertised.listeners", reason))
}
