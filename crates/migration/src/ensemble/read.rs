//! Pipelined reads of znodes into a [`Tree`].

use std::collections::BTreeSet;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use zookeeper_client::{Client, Error, Stat};

use super::EnsembleError;
use crate::tree::{Tree, Znode};

/// The subtrees with the state of Kafka and of Ottla. Notifications are left out, and so is everything that
/// another application may keep in the same chroot, even under `/admin` or `/config`.
pub const SUBTREES: [&str; 22] = [
    "/admin/delete_topics",
    "/admin/preferred_replica_election",
    "/admin/reassign_partitions",
    "/brokers/ids",
    "/brokers/seqid",
    "/brokers/topics",
    "/cluster/id",
    "/config/brokers",
    "/config/client-metrics",
    "/config/clients",
    "/config/ips",
    "/config/topics",
    "/config/users",
    "/controller",
    "/controller_epoch",
    "/delegation_token/tokens",
    "/feature",
    "/kafka-acl",
    "/kafka-acl-extended",
    "/latest_producer_id_block",
    "/migration",
    "/ottla",
];

/// The groups of consumers from before Kafka 0.9. Their offsets are not migrated, so a tree has only
/// `/consumers/GROUP/offsets` and its parents, without content, for each group that has offsets.
pub const OLD_CONSUMERS: &str = "/consumers";

/// Reads the znodes at and below `roots`, with at most `in_flight_count_max` requests in flight.
pub(super) async fn subtrees(
    client: &Client,
    roots: &[&str],
    in_flight_count_max: usize,
) -> Result<Tree, EnsembleError> {
    // The server may lag behind the ensemble's leader. After a sync, it has every write that was complete
    // before this call.
    client.sync("/").await.map_err(EnsembleError::at("/"))?;

    // Each response adds the children of its znode to the queue.
    let mut tree = Tree::default();
    let mut queue: Vec<_> = roots.iter().map(|root| (*root).to_owned()).collect();
    let mut in_flight = FuturesUnordered::new();
    loop {
        while in_flight.len() < in_flight_count_max
            && let Some(path) = queue.pop()
        {
            in_flight.push(read_znode(client, path));
        }

        let Some(result) = in_flight.next().await else { break };
        if let Some(ReadZnode { path, znode, children }) = result? {
            queue.extend(children.iter().map(|name| format!("{}/{name}", path.trim_end_matches('/'))));
            tree.znodes.insert(path, znode);
        }
    }

    // The parents of the roots, such as `/config`, are added without their content or other children.
    let mut parents = BTreeSet::new();
    for root in roots {
        parents.extend(root.match_indices('/').skip(1).map(|(end, _)| root[..end].to_owned()));
    }
    for path in parents {
        if let Some(stat) = client.check_stat(&path).await.map_err(EnsembleError::at(&path))? {
            tree.znodes.entry(path).or_insert_with(|| znode(Vec::new(), &stat));
        }
    }
    Ok(tree)
}

/// Reads the groups that have offsets. Their consumers choose the ACLs, and nothing is imported from them, so
/// a group that is not readable is left out.
pub(super) async fn old_consumers(
    client: &Client,
    in_flight_count_max: usize,
) -> Result<Tree, EnsembleError> {
    let mut tree = Tree::default();
    let groups = match client.list_children(OLD_CONSUMERS).await {
        Err(Error::NoNode | Error::NoAuth) => return Ok(tree),
        groups => groups.map_err(EnsembleError::at(OLD_CONSUMERS))?,
    };

    tree.znodes.insert(OLD_CONSUMERS.to_owned(), Znode::default());
    for chunk in groups.chunks(in_flight_count_max) {
        let mut requests = Vec::new();
        for group in chunk {
            let group = format!("{OLD_CONSUMERS}/{group}");
            let offsets = format!("{group}/offsets");
            requests.push(async move {
                let result = client.check_stat(&offsets).await;
                (result, group, offsets)
            });
        }

        for (result, group, offsets) in join_all(requests).await {
            match result {
                Ok(Some(stat)) if stat.num_children > 0 => {
                    tree.znodes.extend([(group, Znode::default()), (offsets, znode(Vec::new(), &stat))]);
                }
                Ok(_) | Err(Error::NoAuth) => {}
                Err(error) => return Err(EnsembleError::at(&offsets)(error)),
            }
        }
    }
    Ok(tree)
}

/// A znode, as one request for its content and one for its children have returned it.
struct ReadZnode {
    path: String,
    znode: Znode,
    /// The names of the children, without their parent's path.
    children: Vec<String>,
}

/// Reads a znode and the names of its children. Returns `None` if it does not exist.
async fn read_znode(client: &Client, path: String) -> Result<Option<ReadZnode>, EnsembleError> {
    let read = async {
        let (data, stat) = client.get_data(&path).await?;
        let children = if stat.num_children > 0 { client.list_children(&path).await? } else { Vec::new() };
        Ok::<_, Error>((znode(data, &stat), children))
    };
    match read.await {
        Ok((znode, children)) => Ok(Some(ReadZnode { path, znode, children })),
        Err(Error::NoNode) => Ok(None),
        Err(error) => Err(EnsembleError::at(&path)(error)),
    }
}

fn znode(data: Vec<u8>, stat: &Stat) -> Znode {
    Znode { data, version: stat.version, created_zxid: stat.czxid, is_ephemeral: stat.ephemeral_owner != 0 }
}
