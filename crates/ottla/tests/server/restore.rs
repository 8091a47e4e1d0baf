//! `ottla restore`: clusters are destroyed, and rebuilt from their remote storage.

mod ledger;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use ottla_client::{
    AclFilter, Client, ConfigChange, ConfigResource, IsolationLevel, NewTopic, Offset, OffsetSpec, Producer,
    Record, TopicPartition,
};
use ottla_seaweedfs::SeaweedFs;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use self::ledger::{Ledger, Outcome};
use crate::command::Shell;
use crate::formation::{seeded, wait_for_three_in_sync_replicas, wait_for_voters};
use crate::harness::{Server, TIMEOUT, eventually};
use crate::mirrors::with_mirror;

const RESTORE_ENABLE: &str = "ottla.remote.storage.restore.enable";
const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Adds the store at `url` and short intervals.
fn tiered(node: Server, url: &str) -> Server {
    let mut node = node
        .set("ottla.remote.storage.url", url)
        .set("ottla.remote.backup.interval.ms", "200")
        .set("remote.log.manager.task.interval.ms", "200")
        .set("rlmm.config.remote.log.metadata.topic.num.partitions", "3")
        .set("offsets.topic.num.partitions", "2")
        .set("transaction.state.log.num.partitions", "2");
    // The developer's own account must not be used. An empty variable counts as unset.
    let inherited = std::env::vars().filter(|(name, _)| name.starts_with("AWS_"));
    node.environment.extend(inherited.map(|(name, _)| (name, String::new())));
    node.environment.extend(SeaweedFs::credentials());
    node
}

fn with_authorizer(node: Server) -> Server {
    node.set("authorizer.class.name", AUTHORIZER).set("super.users", "User:ANONYMOUS")
}

async fn start(mut node: Server) -> Server {
    node.start().await;
    node
}

async fn start_cluster(url: &str, (key, value): (&str, &str)) -> [Server; 3] {
    let mut nodes = seeded().map(|node| with_authorizer(tiered(node, url)).set(key, value));
    nodes.iter_mut().for_each(Server::spawn);
    for node in &mut nodes {
        node.wait_until_ready().await;
    }
    wait_for_voters(&nodes[0].client().await, 3).await;
    nodes
}

async fn destroy<const N: usize>(nodes: [Server; N]) {
    nodes.iter().for_each(|node| node.signal(Signal::KILL));
    for mut node in nodes {
        node.wait_for_exit().await;
        std::fs::remove_dir_all(node.path("data")).unwrap();
    }
}

fn shell(node: &Server) -> Shell {
    let shell = Shell::default().with("OTTLA_BOOTSTRAP", node.address());
    SeaweedFs::credentials().iter().fold(shell, |shell, (name, value)| shell.with(name, value))
}

fn restore(shell: &Shell, arguments: &str) -> Result<Value, String> {
    let output = shell.run(&format!("restore {arguments} --json --timeout 60"), "")?;
    Ok(serde_json::from_str(output.lines().next().unwrap()).unwrap())
}

/// Returns the log start offset and the recovery point of each partition of a topic in a report.
fn ranges(report: &Value, topic: &str) -> Vec<(i64, i64)> {
    let topic = report["topics"].as_array().unwrap().iter().find(|it| it["name"] == topic);
    let range =
        |it: &Value| (it["log_start_offset"].as_i64().unwrap(), it["recovery_point"].as_i64().unwrap());
    topic.into_iter().flat_map(|topic| topic["partitions"].as_array().unwrap()).map(range).collect()
}

/// Waits until the store has what `is_complete` expects, and returns the report of a dry run.
async fn wait_for_store(node: &Server, url: &str, is_complete: impl Fn(&Value) -> bool) -> Value {
    eventually("the store has the segments and backups", async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let report = restore(&shell(node), &format!("{url} --dry-run"));
        eprintln!("{report:?}");
        report.ok().filter(&is_complete)
    })
    .await
}

fn orders(partition_count: i32) -> NewTopic {
    NewTopic::new("orders")
        .partitions(partition_count)
        .config("remote.storage.enable", "true")
        .config("segment.bytes", "1048576")
}

async fn own_configs(client: &Client, resource: ConfigResource) -> Vec<String> {
    let configs = client.admin().describe_configs(&resource).await.unwrap().into_iter();
    let own =
        configs.filter(|it| ["DYNAMIC_TOPIC_CONFIG", "DYNAMIC_GROUP_CONFIG"].contains(&it.source.name()));
    let mut own: Vec<_> = own.map(|it| format!("{}={}", it.name, it.value.unwrap())).collect();
    own.sort();
    own
}

async fn group_offsets(client: &Client) -> Vec<i64> {
    client.admin().list_group_offsets("billing").await.unwrap().values().map(|it| it.offset.0).collect()
}

/// Appends a record to a topic with one partition, and returns its offset.
async fn append(client: &Client, topic: &str) -> i64 {
    let producer = Producer::builder(client).start();
    let delivery = producer.send(Record::new(topic).key("key").value("value")).await.unwrap();
    delivery.await.unwrap().offset.unwrap().0
}

/// Fills the old cluster, and returns the expected ranges of `orders`.
async fn populate(node: &Server, ledger: &mut Ledger) -> Vec<(i64, i64)> {
    let client = node.client().await;
    let shell = shell(node);
    let admin = client.admin();
    let expired = NewTopic::new("expired").partitions(1).config("remote.storage.enable", "true");
    let local = NewTopic::new("local").partitions(1).config("cleanup.policy", "compact");
    for topic in [orders(3).config("max.message.bytes", "999999"), expired, local] {
        admin.create_topic(&topic.replication_factor(3)).await.unwrap();
    }
    wait_for_three_in_sync_replicas(&client, "orders").await;
    for topic in ["expired", "expired", "expired", "local"] {
        append(&client, topic).await;
    }
    ledger.write_all_kinds(&client).await;
    let second_segments = ledger.write_all_kinds(&client).await;
    // A segment is copied only when its transactions have ended, so the open one holds back partition 2.
    ledger.write_transaction(&client, "open", &[2], Outcome::Open).await;
    let third_segments =
        ledger.write_transaction(&client, "late", &[0, 1], Outcome::CommitInNextSegment).await;

    let at = |topic: &str, partition, offset| (TopicPartition::new(topic, partition), Offset(offset));
    let deletions = [at("expired", 0, 3), at("orders", 0, 7)].map(|(partition, at)| (partition, Some(at)));
    assert!(admin.delete_records(&deletions).await.iter().all(|(_, result)| result.is_ok()));
    let offsets = [at("local", 0, 1), at("orders", 0, 9), at("orders", 1, third_segments[1] + 1)];
    let committed = admin.alter_group_offsets("billing", &offsets).await.unwrap();
    committed.into_iter().for_each(|(_, result)| result.unwrap());
    let change = ConfigChange::set("consumer.session.timeout.ms", "50000");
    admin.alter_configs(&ConfigResource::Group("billing".into()), &[change]).await.unwrap();
    let change = ConfigChange::set("log.cleaner.delete.retention.ms", "12345");
    admin.alter_configs(&ConfigResource::BrokerDefault, &[change]).await.unwrap();
    shell.run("acl add alice --consumer --topic orders --group billing", "").unwrap();
    vec![(7, third_segments[0]), (0, third_segments[1]), (0, second_segments[2])]
}

#[tokio::test]
async fn s3_destroyed_cluster_is_restored_and_can_be_restored_again() {
    let s3 = SeaweedFs::start().unwrap();
    let url = s3.url("production");
    // The new cluster has the default retention, which would delete old records.
    let old = start_cluster(&url, ("log.retention.ms", "-1")).await;
    let mut ledger = Ledger::new(3);
    let expected = populate(&old[0], &mut ledger).await;
    let acls = eventually("the ACLs are applied", async || {
        let acls = old[0].client().await.admin().describe_acls(&AclFilter::default()).await.unwrap();
        (!acls.is_empty()).then_some(acls)
    })
    .await;
    let planned = wait_for_store(&old[0], &url, |report| {
        (ranges(report, "orders"), ranges(report, "expired")) == (expected.clone(), vec![(3, 3)])
            && (report["acls"] == acls.len() && report["groups"][0] == "billing")
    })
    .await;
    destroy(old).await;

    let [mut first, second, third] = start_cluster(&url, (RESTORE_ENABLE, "true")).await;
    let report = restore(&shell(&first), &url).unwrap();
    assert_eq!(report["topics"], planned["topics"]);
    let partitions = report["topics"][2]["partitions"].as_array().unwrap().iter();
    let aborted = partitions.map(|it| it["aborted_transactions"].as_array().unwrap().len());
    assert_eq!(aborted.collect::<Vec<_>>(), [1, 1, 0]);
    let client = second.client().await;
    ledger.truncate(&expected);
    ledger.verify(&client).await;
    assert_eq!(client.admin().describe_acls(&AclFilter::default()).await.unwrap(), acls);
    assert_eq!(group_offsets(&client).await, [0, 9, expected[1].1]);
    assert_eq!(
        own_configs(&client, ConfigResource::Topic("orders".into())).await,
        [
            "max.message.bytes=999999",
            "remote.storage.enable=true",
            "retention.ms=-1",
            "segment.bytes=1048576"
        ]
    );
    assert_eq!(own_configs(&client, ConfigResource::Topic("local".into())).await, ["cleanup.policy=compact"]);
    let group = own_configs(&client, ConfigResource::Group("billing".into())).await;
    assert_eq!(group, ["consumer.session.timeout.ms=50000"]);
    let inherited = client.admin().describe_topic_config(&["local"], "delete.retention.ms").await.unwrap();
    assert_eq!(inherited["local"], "12345");
    assert_eq!([append(&client, "expired").await, append(&client, "local").await], [3, 0]);

    // The followers have the same log, and the new leaders continue to copy it.
    wait_for_three_in_sync_replicas(&client, "orders").await;
    assert!(first.stop(Signal::TERM).await.success());
    ledger.write_all_kinds(&client).await;
    let next_segments = ledger.write_all_kinds(&client).await;
    ledger.verify(&client).await;
    let expected: Vec<_> = expected.iter().zip(next_segments).map(|(range, end)| (range.0, end)).collect();
    wait_for_store(&second, &url, |report| ranges(report, "orders") == expected).await;
    destroy([second, third]).await;

    let node = start(with_authorizer(tiered(Server::new(3), &url)).set(RESTORE_ENABLE, "true")).await;
    let report = restore(&shell(&node), &url).unwrap();
    assert_eq!(ranges(&report, "orders"), expected);
    assert!(report["warnings"].to_string().contains("replication factor of 3 topics is reduced to 1"));
    ledger.truncate(&expected);
    ledger.verify(&node.client().await).await;
    assert_eq!(group_offsets(&node.client().await).await[..2], [0, 9]);
}

/// A directory with the three segments of one partition, an ACL and a group, whose cluster is destroyed.
struct LostCluster {
    dir: TempDir,
    url: String,
    ledger: Ledger,
    /// The offset after each segment.
    ends: [i64; 3],
}

impl LostCluster {
    async fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let url = format!("file://{}", dir.path().display());
        let node = start(with_authorizer(tiered(Server::new(2), &url))).await;
        let client = node.client().await;
        let mut ledger = Ledger::new(1);
        client.admin().create_topic(&orders(1)).await.unwrap();
        ledger.write_all_kinds(&client).await;
        let ends = [
            ledger.write_all_kinds(&client).await[0],
            ledger.write_all_kinds(&client).await[0],
            ledger.write_transaction(&client, "late", &[0], Outcome::CommitInNextSegment).await[0],
        ];
        let offsets = [(TopicPartition::new("orders", 0), Offset(5))];
        client.admin().alter_group_offsets("billing", &offsets).await.unwrap();
        shell(&node).run("acl add alice --operation read --topic orders", "").unwrap();
        wait_for_store(&node, &url, |it| {
            ranges(it, "orders") == [(0, ends[2])] && it["acls"] == 1 && it["groups"][0] == "billing"
        })
        .await;
        shell(&node).fails(&format!("restore {url}"), "does not allow a restore");
        destroy([node]).await;
        Self { dir, url, ledger, ends }
    }

    fn new_node(&self) -> Server {
        tiered(Server::new(2), &self.url).set(RESTORE_ENABLE, "true")
    }
}

fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let of = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => [(path.clone(), std::fs::read(path).unwrap())].into(),
    };
    paths.flat_map(of).collect()
}

#[tokio::test]
async fn protected_topic_is_restored_with_its_log_start_offset_and_protection() {
    let dir = TempDir::new().unwrap();
    let url = format!("file://{}", dir.path().display());
    let old = start(tiered(Server::new(2), &url)).await;
    let client = old.client().await;
    let mut ledger = Ledger::new(1);
    client.admin().create_topic(&orders(1)).await.unwrap();
    ledger.write_all_kinds(&client).await;
    shell(&old).run("topic delete-records orders --before-offset 2 --yes", "").unwrap();
    shell(&old).run("topic alter orders --set ottla.delete.protection=true", "").unwrap();

    // A backup that has this topic also has the earlier protection.
    shell(&old).run("topic create later", "").unwrap();
    let end = ledger.write_all_kinds(&client).await[0];
    wait_for_store(&old, &url, |report| {
        ranges(report, "orders") == [(2, end)] && !ranges(report, "later").is_empty()
    })
    .await;
    destroy([old]).await;

    let new = start(tiered(Server::new(2), &url).set(RESTORE_ENABLE, "true")).await;
    restore(&shell(&new), &url).unwrap();
    shell(&new).fails("topic delete orders --yes", "is protected");

    // The restore has not chosen the minimum ISR size that the old cluster had by default.
    let defaults =
        new.client().await.admin().describe_configs(&ottla_client::ConfigResource::BrokerDefault).await;
    let keys: Vec<_> = defaults.unwrap().into_iter().map(|config| config.name).collect();
    assert!(keys.contains(&"min.insync.replicas".to_owned()), "{keys:?}");
    assert!(!keys.contains(&"ottla.min.insync.replicas.automatic".to_owned()), "{keys:?}");
    ledger.truncate(&[(2, end)]);
    ledger.verify(&new.client().await).await;
}

#[tokio::test]
async fn topic_in_the_trash_is_named_and_keeps_its_objects_but_is_not_restored() {
    let dir = TempDir::new().unwrap();
    let url = format!("file://{}", dir.path().display());
    let old = start(tiered(Server::new(2), &url).set("ottla.trash.retention.ms", "86400000")).await;
    let fill = async || {
        let client = old.client().await;
        let id = client.admin().create_topic(&orders(1)).await.unwrap().id;
        let mut ledger = Ledger::new(1);
        ledger.write_all_kinds(&client).await;
        let end = ledger.write_all_kinds(&client).await[0];
        wait_for_store(&old, &url, |report| {
            report["topics"].to_string().contains(&id.to_string()) && ranges(report, "orders") == [(0, end)]
        })
        .await;
        (id, ledger, end)
    };

    let (trashed_id, ..) = fill().await;
    shell(&old).run("topic delete orders", "").unwrap();
    let (_, mut ledger, end) = fill().await;
    shell(&old).prints("remote list", "", "no unknown segments").await;
    destroy([old]).await;

    let trashed_dir = dir.path().join(format!("orders-{trashed_id}"));
    let objects = files(&trashed_dir);
    let new = start(tiered(Server::new(2), &url).set(RESTORE_ENABLE, "true")).await;
    let warnings = restore(&shell(&new), &url).unwrap()["warnings"].to_string();
    assert!(
        warnings.contains(&format!("with id {trashed_id} has segments, but is not restored")),
        "{warnings}"
    );
    assert!(!objects.is_empty() && files(&trashed_dir) == objects);

    ledger.truncate(&[(0, end)]);
    ledger.verify(&new.client().await).await;
}

#[tokio::test]
async fn restore_changes_nothing_if_it_is_rejected_and_continues_after_interruptions() {
    let mut lost = LostCluster::new().await;
    let line = format!("restore {}", lost.url);
    let open = start(lost.new_node()).await;
    shell(&open).fails(&line, "has no authorizer");
    let restricted = lost.new_node().set("authorizer.class.name", AUTHORIZER);
    let restricted = start(restricted.set("allow.everyone.if.no.acl.found", "true")).await;
    shell(&restricted).fails(&line, "Only a super user");
    drop((open, restricted));

    let node = start(with_authorizer(lost.new_node()).set("log.retention.bytes", "1000000000")).await;
    let client = node.client().await;
    let shell = shell(&node);
    shell.run("topic create orders", "").unwrap();
    shell.fails(&line, "other topics with the names `orders`");
    assert_eq!(client.admin().describe_acls(&AclFilter::default()).await.unwrap(), []);
    shell.run("topic delete orders", "").unwrap();

    // A file in place of the directory of the new cluster's backups fails the last step.
    let id = client.topic("__remote_log_metadata").await.unwrap().id;
    let obstacle = lost.dir.path().join(format!("_ottla/{id}"));
    std::fs::write(&obstacle, "").unwrap();
    let before = files(lost.dir.path());
    let mut delay = Duration::from_millis(10);
    let output = loop {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
        command.env_clear().args(line.split(' ')).args(["-b", &node.address()]);
        let mut process = command.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        // The changes follow this warning.
        let mut stderr = BufReader::new(process.stderr.take().unwrap());
        let mut output = String::new();
        while !output.contains("must be stopped for good") && stderr.read_line(&mut output).unwrap() > 0 {}
        tokio::time::sleep(delay).await;
        process.kill().unwrap();
        process.wait().unwrap();
        stderr.read_to_string(&mut output).unwrap();
        if output.contains("/cluster/") {
            break output;
        }
        assert!(delay < TIMEOUT / 4, "the last step is not reached: {output}");
        delay = delay.mul_f64(1.25);
    };
    assert!(output.contains("can be run again"), "{output}");
    assert!(output.contains("retention.bytes=-1 is set on"), "warnings precede the takeover: {output}");
    assert!(files(lost.dir.path()) == before, "the store has changed before the takeover");
    std::fs::remove_file(obstacle).unwrap();

    let config = node.path("server.properties");
    std::fs::write(&config, format!("ottla.remote.storage.url={}", lost.url)).unwrap();
    let output = shell.run(&format!("restore --config {}", config.display()), "").unwrap();
    for expected in
        ["aborted the transaction of producer", "restored 1 topic, 1 ACL and the offsets of 1 group"]
    {
        assert!(output.contains(expected), "{output}");
    }
    lost.ledger.truncate(&[(0, lost.ends[2])]);
    lost.ledger.verify(&client).await;
    let partition = TopicPartition::new("orders", 0);
    let end = client.admin().list_offset(&partition, OffsetSpec::Latest, IsolationLevel::default()).await;
    assert_eq!(end.unwrap().offset, Some(Offset(lost.ends[2] + 1)), "exactly one marker");
    assert_eq!(group_offsets(&client).await, [5]);
    shell.fails(&line, "already owns the remote storage");
}

#[tokio::test]
async fn rehearsal_on_a_copy_cannot_take_over_the_original() {
    let lost = LostCluster::new().await;
    let dir = TempDir::new().unwrap();
    let copy = dir.path().join("copy");
    let link = dir.path().join("link");
    assert!(Command::new("cp").arg("-R").args([lost.dir.path(), &copy]).status().unwrap().success());
    let node = tiered(Server::new(2), &format!("file://{}", copy.display())).set(RESTORE_ENABLE, "true");
    let node = start(with_authorizer(node)).await;
    let before = files(lost.dir.path());
    shell(&node).fails(&format!("restore {} --timeout 10", lost.url), "does not use this remote storage");
    assert!(!shell(&node).run("topic list", "").unwrap().contains("orders"));

    // The operator's machine may have another URL for the cluster's store.
    std::os::unix::fs::symlink(&copy, &link).unwrap();
    let report = restore(&shell(&node), &format!("file://{}", link.display())).unwrap();
    assert_eq!(ranges(&report, "orders"), [(0, lost.ends[2])]);
    assert!(files(lost.dir.path()) == before, "the original has changed");
}

#[tokio::test]
async fn store_without_backups_is_restored_from_manifests_and_gap_needs_consent() {
    let mut lost = LostCluster::new().await;
    // This is what Apache Kafka leaves, less the second segment.
    std::fs::remove_dir_all(lost.dir.path().join("_ottla")).unwrap();
    let second = format!("{:020}-", lost.ends[0]);
    let paths = files(lost.dir.path()).into_keys().filter(|path| path.to_string_lossy().contains(&second));
    paths.for_each(|path| std::fs::remove_file(path).unwrap());
    let node = start(lost.new_node()).await;
    shell(&node).fails(&format!("restore {}", lost.url), "--include-unlisted restores");
    let arguments = format!("{} --include-unlisted", lost.url);
    let gap = format!("orders-0: no segment has offsets {} to {}", lost.ends[0], lost.ends[1] - 1);
    shell(&node).fails(&format!("restore {arguments}"), &gap);
    shell(&node).fails(&format!("restore {arguments} --dry-run"), &gap);
    assert!(!lost.dir.path().join("_ottla/owner.json").exists());

    let report = restore(&shell(&node), &format!("{arguments} --accept-data-loss")).unwrap();
    assert_eq!(ranges(&report, "orders"), [(lost.ends[1], lost.ends[2])]);
    lost.ledger.truncate(&ranges(&report, "orders"));
    let client = node.client().await;
    lost.ledger.verify(&client).await;
    assert!(
        own_configs(&client, ConfigResource::Topic("orders".into()))
            .await
            .contains(&"retention.ms=-1".into())
    );
}

#[tokio::test]
async fn standby_is_restored_before_its_mirror_continues() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}", dir.path().display());
    let source = start(Server::new(1)).await;
    let main = shell(&source);
    main.run("topic create clicks --partitions 1", "").unwrap();
    for input in ["a\n", "b\n", "c\n"] {
        main.run("produce clicks", input).unwrap();
    }
    main.run("topic delete-records clicks --before-offset 2 --yes", "").unwrap();

    let standby = || {
        let node = tiered(Server::new(1), &url).set("ottla.remote.upload.delay.max.ms", "1000");
        with_mirror(node, &format!("bootstrap.servers={}", source.address()))
    };
    let lost = start(standby()).await;
    shell(&lost).run("mirror start prod --topic clicks --config remote.storage.enable=true", "").unwrap();
    wait_for_store(&lost, &url, |report| ranges(report, "clicks") == [(2, 3)]).await;
    destroy([lost]).await;
    main.run("produce clicks", "d\n").unwrap();

    let node = start(standby().set(RESTORE_ENABLE, "true")).await;
    restore(&shell(&node), &url).unwrap();
    shell(&node).prints("consume clicks --from beginning", "", "c\nd").await;

    let admin = node.client().await.admin();
    let partition = TopicPartition::new("clicks", 0);
    let earliest = admin.list_offset(&partition, OffsetSpec::Earliest, IsolationLevel::ReadUncommitted).await;
    assert_eq!(earliest.unwrap().offset, Some(Offset(2)));
}
