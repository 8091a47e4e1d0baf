//! A node's first start with `zookeeper.connect`: it takes over Kafka's cluster, or forms or joins a new one
//! (docs/design/membership.md#zookeeper-takeover). [`ottla_migration::takeover`] decides and writes; this
//! module waits, and sends the requests to other nodes. Later starts do not run it.

mod leaders;
mod passwords;
mod waiter;

use anyhow::{Context, anyhow, ensure};
use ottla_broker::node::format;
use ottla_client::Address;
use ottla_config::Configuration;
use ottla_config::problem::Problem;
use ottla_metadata::config::{BrokerConfig, StaticConfig};
use ottla_metadata::features::MetadataVersion;
use ottla_migration::claim::{Claim, NodeRegistration, Origin};
use ottla_migration::configuration::{directory_paths, ensemble_of, import_listener_configs};
use ottla_migration::directories::{Directories, DirectoryPaths, Locks};
use ottla_migration::ensemble::{Ensemble, EnsembleConfig, EnsembleError};
use ottla_migration::import::{self, Import};
use ottla_migration::listener_configs::ListenerConfigs;
use ottla_migration::node_state::{Membership, NODE_STATE_FILE};
use ottla_migration::passwords::PasswordEncoder;
use ottla_migration::takeover::{self, Actor, Admission, Candidate, NewCluster, Observer, Step, VOTER_COUNT};
use ottla_migration::tree::Tree;
use ottla_protocol::collect::CollectTree;
use ottla_protocol::random::Random;
use ottla_protocol::types::BrokerId;
use ottla_replication::quorum::VoterEndpoint;
use ottla_storage::io::Disk;
use tokio::runtime::Runtime;

use self::leaders::Goal;
use self::waiter::Waiter;
use super::join::{self, LocalNode};
use crate::security::NodeTls;
use crate::seed::random_seed;

/// The first start of a node with a ZooKeeper configuration.
pub(crate) struct FirstStart {
    ensemble: EnsembleConfig,
    paths: DirectoryPaths,
    waiter: Waiter,
    listener_configs: ListenerConfigs,
}

impl FirstStart {
    /// Returns `None` if the node starts without ZooKeeper. Otherwise waits until this node's own Kafka has
    /// released the directories, and with them its ports, and adds its listeners' dynamic configs to
    /// `configuration`. Nothing is written.
    ///
    /// Errors: the directories are inconsistent or stay locked, or those configs cannot be read.
    pub(crate) fn prepare(
        configuration: &mut Configuration,
        config: &BrokerConfig,
        disk: &dyn Disk,
    ) -> anyhow::Result<Option<Self>> {
        let Some(ensemble) = ensemble_of(configuration)? else { return Ok(None) };
        let paths = directory_paths(config);
        if paths.completed_state(disk).map_err(refusal)?.is_some() {
            return Ok(None);
        }

        match ensemble.check_credentials() {
            // The caller of the supervisor executes the process again for this type.
            Err(EnsembleError::KerberosEnvironment(error)) => return Err(error.into()),
            checked => checked?,
        }

        let mut waiter = Waiter::new(config);
        while let Some(dir) = paths.find_locked(disk).map_err(refusal)? {
            waiter.wait_for_kafka(&format!("another broker has locked {}", dir.display()))?;
        }

        // A refusal that does not depend on ZooKeeper should not wait for it.
        Directories::read(disk, &paths).map_err(refusal)?;
        let listener_configs = import_listener_configs(configuration, config.node.id, NodeTls::is_loadable)?;
        Ok(Some(Self { ensemble, paths, waiter, listener_configs }))
    }

    /// Runs the steps until the node can boot.
    ///
    /// Errors: the takeover is refused, or ZooKeeper is unreachable at the beginning. A refusal before the
    /// node's claim or registration has changed no file and no znode.
    pub(crate) fn run(
        self,
        configuration: &Configuration,
        config: &BrokerConfig,
        local: &LocalNode<'_>,
    ) -> anyhow::Result<()> {
        let Self { ensemble, paths, mut waiter, listener_configs } = self;
        waiter.report_to(local.wait_reason.clone());

        let dirs = Directories::read(&**local.disk, &paths).map_err(refusal)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        // Only a node whose directories are all unformatted may be the first of a new cluster.
        let is_empty = dirs.all.iter().all(|dir| dir.properties.is_none());
        let ensemble = if is_empty {
            runtime.block_on(Ensemble::connect_and_create_chroot(&ensemble))?
        } else {
            runtime.block_on(Ensemble::connect(&ensemble))?
        };

        let static_config = configuration.static_config();
        let encoder = PasswordEncoder::from_config(&static_config);
        let id = dirs.node_id().or(local.node_id);
        let mut observer = Observer::new(import::LocalNode { id, config: &static_config, encoder: &encoder });
        let mut driver = Driver {
            runtime: &runtime,
            ensemble,
            paths,
            waiter,
            local,
            config,
            static_config: &static_config,
            listener_configs,
            node: candidate(config, local)?,
            new_cluster: NewCluster {
                metadata_version: configuration.release_version.unwrap_or(MetadataVersion::DEFAULT),
                scram_credentials: configuration.scram_credentials()?,
            },
            random: Random::new(random_seed()?),
            locks: None,
            vacancy: None,
        };

        // After a failure, the files that locking has created are removed.
        let result = driver.run(&mut observer);
        if let Some(locks) = driver.locks.take()
            && result.is_err()
        {
            locks.revert(&**local.disk);
        }
        result
    }
}

/// The place in the quorum that an empty node found when it joined.
#[derive(Clone, Copy)]
enum Vacancy {
    /// The quorum has enough other voters.
    None,
    /// The cluster is still forming, so the order of the registrations selects its voters.
    Contested,
    /// A voter was removed, or this node replaces one.
    Open,
}

/// The loop of a first start: it reads ZooKeeper and the directories, and performs the next step.
struct Driver<'a> {
    runtime: &'a Runtime,
    ensemble: Ensemble,
    paths: DirectoryPaths,
    waiter: Waiter,
    local: &'a LocalNode<'a>,
    config: &'a BrokerConfig,
    static_config: &'a StaticConfig,
    listener_configs: ListenerConfigs,
    node: Candidate,
    new_cluster: NewCluster,
    random: Random,
    /// Taken before the first write, because locking creates files.
    locks: Option<Locks>,
    vacancy: Option<Vacancy>,
}

impl Driver<'_> {
    fn run(&mut self, observer: &mut Observer<'_>) -> anyhow::Result<()> {
        loop {
            let read = self.runtime.block_on(observer.read(&self.ensemble)).map_err(anyhow::Error::from);
            match read.and_then(|(tree, import)| self.step(tree, import)) {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) if is_outage(&error) => self.waiter.wait(&format!("{error:#}"))?,
                Err(error) => return Err(error),
            }
        }
    }

    /// Decides and performs one step. Returns `true` after the last one.
    fn step(&mut self, tree: &Tree, import: &Import) -> anyhow::Result<bool> {
        let disk = &**self.local.disk;
        let dirs = Directories::read(disk, &self.paths).map_err(refusal)?;
        let step =
            takeover::next_step(&self.node, &dirs, tree, import).map_err(|problems| refusals(&problems))?;

        // First the steps that only wait, which need no locks.
        match &step {
            Step::WaitForKafka(reason) => return self.waiter.wait_for_kafka(reason).map(|()| false),
            Step::Wait(reason) => return self.waiter.wait(reason).map(|()| false),
            Step::Format(admission) | Step::Register(admission) => {
                if let Some(reason) = self.obstacle(admission, &step) {
                    return self.waiter.wait(&reason).map(|()| false);
                }
            }
            Step::Claim(_) | Step::CreateMetadataLog(_) | Step::Complete(..) => {}
        }

        if let Step::Format(admission) = &step {
            return self.format(admission, tree, import).map(|()| false);
        }

        // All other steps write, so they need the locks.
        if self.locks.is_none() {
            // The directories may have changed before they were locked, so the step is decided again.
            self.locks = Some(self.paths.lock(disk).map_err(refusal)?);
            return Ok(false);
        }

        let node = self.node.clone();
        let mut random = Random::new(self.random.next_u64());
        let mut actor =
            Actor { disk, node: &node, dirs: &dirs, tree, import, random: &mut random, now: join::now() };
        let (writes, event) = match step {
            Step::Claim(origin) => (actor.claim(origin)?, "claimed the cluster in ZooKeeper"),
            Step::CreateMetadataLog(claim) => (
                actor.create_metadata_log(claim, &self.new_cluster)?,
                "recorded the metadata log in the claim",
            ),
            Step::Register(admission) => {
                if admission.is_replacement {
                    tracing::warn!(
                        "another disk has run this node before: fetching the metadata from the other nodes, \
                         because ZooKeeper is imported only once"
                    );
                }
                (actor.register(admission)?, "registered the node in ZooKeeper")
            }
            Step::Complete(claim, membership) => {
                return self.complete(actor, &claim, membership).map(|()| true);
            }
            Step::WaitForKafka(_) | Step::Wait(_) | Step::Format(_) => unreachable!("handled above"),
        };

        match self.runtime.block_on(takeover::commit(&self.ensemble, &writes)) {
            Ok(true) => tracing::info!("{event}"),
            Ok(false) => self.waiter.wait("another node has changed the znodes at the same time")?,

            // This start has written the state file, and ZooKeeper has rejected the step. Without the file,
            // the node is as it was before.
            Err(error @ EnsembleError::NotAuthorized { .. }) if dirs.state.is_none() => {
                disk.remove_file(&self.paths.metadata_dir().join(NODE_STATE_FILE))?;
                return Err(error.into());
            }
            Err(error) => return Err(error.into()),
        }
        Ok(false)
    }

    /// Returns the reason for which a node with missing or outdated logs must not start yet.
    fn obstacle(&self, admission: &Admission, step: &Step) -> Option<String> {
        let node_id = admission.node_id?;
        if !admission.needs_other_leaders() {
            return None;
        }

        let options = self.local.security.connection_options(&self.config.node.inter_broker_listener);
        // Before the formatting, it is enough that the partitions have leaders: the registration that follows
        // it removes the node from the ISRs of those.
        let goal = if matches!(step, Step::Format(_)) { Goal::OtherLeaders } else { Goal::OutOfSync };
        self.runtime.block_on(leaders::obstacle(admission, node_id, goal, &options))
    }

    /// Joins the running cluster as `--join` does, with the registered nodes as the seeds.
    fn format(&mut self, admission: &Admission, tree: &Tree, import: &Import) -> anyhow::Result<()> {
        // Formatting takes the locks itself.
        self.locks = None;

        let seeds = admission.others.iter().map(|other| other.inter_broker.parse::<Address>());
        let seeds =
            seeds.collect::<Result<Vec<_>, _>>().context("a znode under /ottla/nodes is malformed")?;
        let registered = NodeRegistration::read_all(tree).map_err(refusal)?;

        // A broker that has not started since the takeover is not registered with the controller, so its id
        // must be reserved here.
        let imported = import.summary.brokers.keys().map(|id| BrokerId(*id));
        let reserved_ids = imported.chain(registered.iter().map(|(id, _)| *id)).collect_set();

        let local = LocalNode { cluster_id: Some(&admission.cluster_id), reserved_ids, ..self.local.clone() };
        let mut joined = self.static_config.clone();
        join::join(&seeds, &mut joined, &local)?;

        // A join returns without formatting if it finds that this node is the only seed.
        ensure!(
            format::stored_identity(&**local.disk, self.paths.metadata_dir())?.is_some(),
            "the only node under /ottla/nodes has this node's address, but its directories are empty: \
             restore its disk, or use another chroot in zookeeper.connect"
        );

        self.vacancy = Some(match joined.get(join::AUTO_JOIN) {
            Some("true") if registered.len() < VOTER_COUNT => Vacancy::Contested,
            Some("true") => Vacancy::Open,
            _ => Vacancy::None,
        });
        Ok(())
    }

    /// Performs the last step: it converts the directories, and writes the state with which later starts
    /// boot.
    fn complete(
        &mut self,
        mut actor: Actor<'_>,
        claim: &Claim,
        mut membership: Membership,
    ) -> anyhow::Result<()> {
        let import = actor.import;
        let recorded = actor.dirs.state.clone().context("the state file is gone")?;
        let directories = actor.convert(claim)?;

        // The claimant could not decrypt this broker's passwords, so the broker sends them itself.
        if claim.brokers_without_passwords.contains(&recorded.node_id) && !import.own_passwords.is_empty() {
            let request =
                passwords::Request { state: &recorded, directories, passwords: &import.own_passwords };
            let controllers = &membership.bootstrap_servers;
            while let Some(reason) =
                self.runtime.block_on(request.send(controllers, self.config, self.local))?
            {
                self.waiter.wait(&reason)?;
            }
            tracing::info!(key_count = import.own_passwords.len(), "imported this broker's passwords");
        }

        // A node that has joined a running cluster knows better than the registrations whether a voter is
        // needed.
        match self.vacancy {
            Some(Vacancy::None) => membership.auto_join = false,
            Some(Vacancy::Open) => membership.auto_join = true,
            Some(Vacancy::Contested) | None => {}
        }
        let is_voter = membership.auto_join;
        let state = actor.complete(membership, self.listener_configs.clone())?;

        if claim.origin == Origin::Takeover && state.directory_id == claim.directory_id {
            log_import(import, claim);
        }
        tracing::info!(
            node_id = state.node_id,
            cluster_id = state.cluster_id,
            is_voter,
            "completed the first start through ZooKeeper; later starts do not need it"
        );
        Ok(())
    }
}

fn candidate(config: &BrokerConfig, local: &LocalNode<'_>) -> anyhow::Result<Candidate> {
    let controller = local.controller_listeners.first().context("this node has no controller listener")?;
    let inter_broker =
        local.listeners.iter().find(|listener| listener.name == config.node.inter_broker_listener);
    let inter_broker = inter_broker.context("the inter-broker listener is not advertised")?;
    let bound = config.node.listeners.iter().find(|listener| listener.name == controller.name);

    let port = controller.port;
    Ok(Candidate {
        id: local.node_id,
        default_id: config.node.id,
        cluster_id: local.cluster_id.map(str::to_owned),
        controller: VoterEndpoint { listener: controller.name.clone(), host: controller.host.clone(), port },
        controller_port: bound.map(|listener| listener.port).filter(|port| *port != 0).unwrap_or(port),
        inter_broker: Address::new(inter_broker.host.clone(), inter_broker.port).to_string(),
    })
}

/// Logs the differences from ZooKeeper, the size of the import, and the partitions that wait for a broker.
fn log_import(import: &Import, claim: &Claim) {
    /// Maximum number of partitions that are named for each broker.
    const NAMED_MAX: usize = 10;

    for Problem { subject, reason, .. } in &import.problems {
        tracing::warn!(subject, reason, "the import differs from ZooKeeper");
    }

    let summary = &import.summary;
    tracing::info!(
        topic_count = summary.topic_count,
        partition_count = summary.partition_count,
        scram_user_count = summary.scram_user_count,
        acl_count = summary.acl_count,
        quota_count = summary.quota_count,
        delegation_token_count = summary.delegation_token_count,
        "imported the metadata from ZooKeeper"
    );

    for id in summary.brokers.keys().filter(|id| **id != claim.node_id) {
        let waiting = import.image.topics.iter().flat_map(|topic| {
            let only = topic.partitions.iter().filter(move |(_, partition)| partition.isr == [BrokerId(*id)]);
            only.map(move |(index, _)| format!("{}-{index}", topic.name))
        });
        let waiting: Vec<String> = waiting.collect();
        if !waiting.is_empty() {
            tracing::info!(
                broker_id = id,
                partition_count = waiting.len(),
                partitions = waiting[..waiting.len().min(NAMED_MAX)].join(","),
                "partitions have no leader until their only in-sync replica starts"
            );
        }
    }
}

/// Returns `true` if ZooKeeper has become unreachable.
fn is_outage(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<EnsembleError>();
    error.is_some_and(|error| error.is_connection_loss() || matches!(error, EnsembleError::Unreachable(_)))
}

fn refusal(problem: Problem) -> anyhow::Error {
    anyhow!(problem)
}

fn refusals(problems: &[Problem]) -> anyhow::Error {
    match problems {
        [problem] => anyhow!("{problem}"),
        _ => {
            let lines: String = problems.iter().map(|problem| format!("\n  {problem}")).collect();
            anyhow!("the cluster cannot be taken over:{lines}")
        }
    }
}
