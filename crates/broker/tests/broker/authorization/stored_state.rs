//! Property tests with names of extreme lengths: the state that each coordinator and the controller load from
//! their logs equals the state that they had, and the same requests then cause no panic.

use std::path::Path;
use std::time::Duration;

use ottla_broker::node::read_stored;
use ottla_broker::testkit::wire;
use ottla_metadata::snapshot::snapshot_records;
use ottla_protocol::message::Request;
use ottla_protocol::messages::alter_client_quotas_request::AlterClientQuotasRequest;
use ottla_protocol::messages::alter_user_scram_credentials_request::AlterUserScramCredentialsRequest;
use ottla_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use ottla_protocol::messages::create_acls_request::CreateAclsRequest;
use ottla_protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use ottla_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use ottla_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequest;
use ottla_protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use ottla_protocol::messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest;
use ottla_protocol::messages::join_group_request::JoinGroupRequest;
use ottla_protocol::messages::offset_fetch_request::OffsetFetchRequest;
use ottla_protocol::messages::share_group_describe_request::ShareGroupDescribeRequest;
use ottla_protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use ottla_protocol::messages::sync_group_request::SyncGroupRequest;
use proptest::collection::vec;
use proptest::prelude::*;

use super::secrets::{TOPIC, add, consumer_join, create_topics, init_transaction, share_join, streams_join};
use super::secured::{ADMIN, BROKER, ID, Secured};

/// Lengths around the limits of topic names, of member ids, of principals and of strings.
const LENGTHS: [usize; 10] = [1, 1, 36, 249, 250, 32_730, 32_731, 32_762, 32_766, 32_767];

/// One request, or a few that belong together: its kind, its client id, and two further names.
#[derive(Clone, Debug)]
struct Command(u8, [(usize, char); 3]);

fn any_command() -> impl Strategy<Value = Command> {
    // Names of one length differ only in their last character.
    let name = (prop::sample::select(&LENGTHS[..]), prop::sample::select(&['a', 'b', '-'][..]));
    (0..12_u8, prop::array::uniform3(name)).prop_map(|(kind, names)| Command(kind, names))
}

impl Command {
    fn names(&self) -> [String; 3] {
        self.1.map(|(length, last)| format!("{}{last}", "x".repeat(length - 1)))
    }

    /// Returns the id of its group or transaction. Each kind has its own, so that no group is converted.
    fn id(&self) -> String {
        format!("{:x}{}", self.0, &self.names()[1][1..])
    }

    fn send<R: Request>(&self, cluster: &mut Secured, request: &R) -> R::Response {
        let version = wire::newest(R::API_KEY);
        wire::decode::<R>(
            &cluster.exchange(&wire::encode(&self.names()[0], version, request)).unwrap(),
            version,
        )
    }

    fn run(&self, cluster: &mut Secured) {
        let [_, _, name] = self.names();
        let id = self.id();
        match self.0 {
            0 | 1 => self.join_classic(cluster, (self.0 == 1).then_some(name)),
            2 => {
                let mut request = consumer_join(&id);
                request.member_id = name.clone();
                request.rack_id = Some(name.clone());
                request.subscribed_topic_names.get_or_insert_default().push(name);
                self.send(cluster, &request);
            }
            3 => {
                let mut request = streams_join(&id);
                request.instance_id = Some(name.clone());
                request.process_id = Some(name);
                self.send(cluster, &request);
            }
            4 => {
                let mut request = share_join();
                request.group_id = id;
                request.rack_id = Some(name);
                request.member_epoch = self.send(cluster, &request).member_epoch;
                self.send(cluster, &request);
            }
            5 => {
                let mut request = cluster.commit(&[TOPIC]);
                request.group_id = id;
                request.topics[0].partitions[0].committed_metadata = Some(name);
                self.send(cluster, &request);
            }
            6 => {
                let mut request = init_transaction();
                request.transactional_id = Some(id);
                self.send(cluster, &request);
            }
            _ => self.change_metadata(cluster, id, name),
        }
    }

    fn join_classic(&self, cluster: &mut Secured, group_instance_id: Option<String>) {
        let mut join = JoinGroupRequest { group_id: self.id(), group_instance_id, ..Default::default() };
        join.session_timeout_ms = 600_000;
        join.rebalance_timeout_ms = 100;
        join.protocol_type = "t".into();
        add(&mut join.protocols).name = "p".into();
        let mut joined = self.send(cluster, &join);
        if join.group_instance_id.is_none() {
            join.member_id = joined.member_id;
            joined = self.send(cluster, &join);
        }
        let sync = SyncGroupRequest {
            group_id: join.group_id,
            generation_id: joined.generation_id,
            member_id: joined.member_id,
            protocol_type: joined.protocol_type,
            protocol_name: joined.protocol_name,
            ..Default::default()
        };
        let synced = self.send(cluster, &sync);
        assert!(joined.error_code != 0 || synced.error_code == 0, "the member cannot use its id");
    }

    fn change_metadata(&self, cluster: &mut Secured, id: String, name: String) {
        match self.0 {
            7 => drop(self.send(cluster, &create_topics(&[&name]))),
            8 => {
                let mut request = IncrementalAlterConfigsRequest::default();
                let resource = add(&mut request.resources);
                resource.resource_type = 16;
                resource.resource_name = id;
                let config = add(&mut resource.configs);
                config.name = "metrics".into();
                config.config_operation = 2;
                config.value = Some(name);
                self.send(cluster, &request);
            }
            9 => {
                let mut request = CreateAclsRequest::default();
                let acl = add(&mut request.creations);
                acl.resource_type = 2;
                acl.resource_name = id;
                acl.resource_pattern_type = 3;
                acl.principal = "User:a".into();
                acl.host = "*".into();
                acl.operation = 3;
                acl.permission_type = 3;
                self.send(cluster, &request);
            }
            10 => {
                let mut request = CreateDelegationTokenRequest {
                    owner_principal_type: Some("User".into()),
                    owner_principal_name: Some(id),
                    ..Default::default()
                };
                let renewer = add(&mut request.renewers);
                renewer.principal_type = "User".into();
                renewer.principal_name = name;
                self.send(cluster, &request);
            }
            _ => {
                let mut request = AlterClientQuotasRequest::default();
                let entry = add(&mut request.entries);
                let entity = add(&mut entry.entity);
                let operation = add(&mut entry.ops);
                entity.entity_type = "client-id".into();
                entity.entity_name = Some(id);
                operation.key = "producer_byte_rate".into();
                operation.value = 1e9;
                self.send(cluster, &request);
                let mut request = AlterUserScramCredentialsRequest::default();
                let user = add(&mut request.upsertions);
                user.name = name;
                user.mechanism = 1;
                user.iterations = 4096;
                user.salt = vec![1; 16].into();
                user.salted_password = vec![1; 32].into();
                self.send(cluster, &request);
            }
        }
    }
}

/// Returns the state of each group and transaction in `ids`, with the long names abbreviated.
fn describe(cluster: &mut Secured, ids: &[String]) -> Vec<String> {
    cluster.advance(Duration::from_secs(1));
    cluster.connect(BROKER, ADMIN);
    let mut offsets = OffsetFetchRequest::default();
    let mut share_offsets = DescribeShareGroupOffsetsRequest::default();
    for id in ids {
        let group = add(&mut offsets.groups);
        let share_group = add(&mut share_offsets.groups);
        group.group_id = id.clone();
        group.topics = None;
        share_group.group_id = id.clone();
        share_group.topics = None;
    }
    let ids = || ids.to_vec();
    let responses = [
        format!("{:?}", cluster.call(&DescribeGroupsRequest { groups: ids(), ..Default::default() })),
        format!(
            "{:?}",
            cluster.call(&ConsumerGroupDescribeRequest { group_ids: ids(), ..Default::default() })
        ),
        format!(
            "{:?}",
            cluster.call(&StreamsGroupDescribeRequest { group_ids: ids(), ..Default::default() })
        ),
        format!("{:?}", cluster.call(&ShareGroupDescribeRequest { group_ids: ids(), ..Default::default() })),
        format!("{:?}", cluster.call(&DescribeTransactionsRequest { transactional_ids: ids() })),
        format!("{:?}", cluster.call(&offsets)),
        format!("{:?}", cluster.call(&share_offsets)),
    ];
    responses.map(|text| text.replace(&"x".repeat(200), "~")).into()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 50, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn loaded_state_equals_live_state(commands in vec(any_command(), 10..20)) {
        let mut cluster = Secured::with_secrets(2);
        // A rebalance of a classic group is not stored before it ends, so each has one member until the load.
        let mut ids = Vec::new();
        for command in &commands {
            if command.0 > 1 || !ids.contains(&command.id()) {
                command.run(&mut cluster);
                ids.push(command.id());
            }
        }
        prop_assert_eq!(cluster.broker().options.budgets.coordinator_state.own(), 0, "all state has an owner");
        let live = describe(&mut cluster, &ids);
        cluster.broker().restart();
        prop_assert_eq!(describe(&mut cluster, &ids), live);

        let disk = cluster.cluster.disks[&ID].shared();
        let stored = read_stored(&disk, Path::new("/data/__cluster_metadata-0"), cluster.now()).unwrap();
        prop_assert!(snapshot_records(&stored.image) == snapshot_records(cluster.image()));
        commands.iter().for_each(|command| command.run(&mut cluster));
    }
}
