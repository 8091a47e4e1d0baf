//! `ottla serve --ephemeral`.

use std::fs;
use std::path::{Path, PathBuf};

use ottla_broker::testkit::START;
use ottla_broker::testkit::metadata::Topic;
use ottla_broker::testkit::requests::{batch, produce_to, produced};
use ottla_client::{Client, Connection, ConnectionOptions, Producer, Record};
use ottla_protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use ottla_protocol::messages::metadata_request::MetadataRequest;
use ottla_protocol::types::TopicId;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::command::Shell;
use crate::harness::{Server, TIMEOUT, eventually};

/// Returns an ephemeral broker with `tmp` as its `TMPDIR`. It is not started yet.
fn ephemeral(tmp: &TempDir, arguments: &str) -> Server {
    let mut server = Server::new(1);
    server.arguments = format!("--ephemeral {arguments}").split_whitespace().map(String::from).collect();
    server.arguments.extend(["--address-file".into(), server.path("address").display().to_string()]);
    server.environment.push(("TMPDIR".into(), tmp.path().display().to_string()));
    // The test runner may have been started with SIGHUP ignored.
    server.launcher = vec!["env".into(), "--default-signal".into()];
    server
}

async fn start(server: &mut Server) -> String {
    server.start().await;
    fs::read_to_string(server.path("address")).unwrap().trim().to_owned()
}

fn entries(dir: impl AsRef<Path>) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

#[tokio::test]
async fn topics_and_coordinators_serve_the_first_request() {
    let tmp = TempDir::new().unwrap();
    let mut server = ephemeral(&tmp, "--topic orders:40 --topic audit --set ottla.shard.count=3");
    let address = start(&mut server).await;
    // A connection does not retry.
    let connection =
        Connection::connect(&address.parse().unwrap(), ConnectionOptions::default()).await.unwrap();
    let metadata = connection.send(&MetadataRequest { topics: None, ..Default::default() }).await.unwrap();
    let topic = |name| metadata.topics.iter().find(|it| it.name.as_deref() == Some(name)).unwrap();
    assert_eq!(
        ["orders", "audit", "__consumer_offsets"].map(|name| topic(name).partitions.len()),
        [40, 1, 1]
    );
    let orders = Topic { name: "orders", id: TopicId(topic("orders").topic_id), partitions: 40, log_dir: 0 };
    for index in (0..40).rev() {
        let request = produce_to(orders, index, -1, batch(START, &["first"]));
        assert_eq!(produced(&connection.send(&request).await.unwrap()), (0, 0));
    }
    for (key_type, key) in [(0, "group"), (1, "transaction")] {
        let request =
            FindCoordinatorRequest { key_type, coordinator_keys: vec![key.into()], ..Default::default() };
        assert_eq!(connection.send(&request).await.unwrap().coordinators[0].error_code, 0);
    }
    // An overloaded machine may pause a shard.
    let is_problem =
        |line: &str| (line.contains("WARN") || line.contains("ERROR")) && !line.contains("slow step");
    assert!(!server.output().lines().any(is_problem), "{}", server.output());
}

#[tokio::test]
async fn no_sync_is_issued_from_start_to_exit() {
    let tmp = TempDir::new().unwrap();
    let mut server =
        ephemeral(&tmp, "--topic orders:2 --set ack.durability=synced --set ottla.shard.count=2");
    let calls = "trace=execve,pwritev,fsync,fdatasync,syncfs,sync,sync_file_range,msync";
    let trace = server.path("trace").display().to_string();
    server.launcher = ["strace", "-f", "-e", calls, "-o", &trace].map(String::from).into();
    let address = start(&mut server).await;
    let client = Client::connect(&address).await.unwrap();
    let mut producer = Producer::builder(&client).start_transactional("shop", TIMEOUT).await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    drop(transaction.send(Record::new("orders").value("first")).await.unwrap());
    transaction.commit().await.unwrap();
    let consume = format!("consume orders --group billing --from beginning --count 1 -b {address}");
    assert!(Shell::default().run(&consume, "").unwrap().contains("first"));
    let pid = fs::read_to_string(&trace).unwrap().split(' ').next().unwrap().parse().unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::TERM).unwrap();
    assert!(server.wait_for_exit().await.success());
    let trace = fs::read_to_string(trace).unwrap();
    let syncs: Vec<_> = trace.lines().filter(|line| line.contains("sync") && !line.contains('"')).collect();
    assert!(trace.contains("pwritev(") && syncs.is_empty(), "{syncs:?}");
}

#[tokio::test]
async fn parallel_brokers_remove_their_directories_on_every_signal() {
    let tmp = TempDir::new().unwrap();
    let mut servers = [Signal::TERM, Signal::INT, Signal::HUP].map(|it| (it, ephemeral(&tmp, "--topic a:1")));
    servers.iter_mut().for_each(|(_, server)| server.spawn());
    for (_, server) in &mut servers {
        server.wait_until_ready().await;
    }
    for (stopped, (signal, server)) in servers.iter_mut().enumerate() {
        assert_eq!(entries(&tmp).len(), 3 - stopped);
        assert!(server.stop(*signal).await.success());
    }
    assert_eq!(entries(&tmp).len(), 0);
}

#[tokio::test]
async fn broker_under_nohup_survives_sighup() {
    let tmp = TempDir::new().unwrap();
    let mut server = ephemeral(&tmp, "--topic orders:1");
    server.launcher = vec!["nohup".into()];
    let address = start(&mut server).await;
    server.signal(Signal::HUP);
    Shell::default().run(&format!("produce orders -b {address}"), "first\n").unwrap();
    assert!(!server.output().contains("node stopping"));
}

#[tokio::test]
async fn directory_of_killed_broker_is_removed_by_next_start_and_nothing_else() {
    let tmp = TempDir::new().unwrap();
    let elsewhere = TempDir::new().unwrap();
    let mut killed = [ephemeral(&tmp, ""), ephemeral(&tmp, ""), ephemeral(&tmp, "")];
    for server in &mut killed {
        server.start().await;
    }
    for server in &mut killed {
        server.stop(Signal::KILL).await;
    }
    let [abandoned, renamed, linked] = &entries(&tmp)[..] else { panic!("{:?}", entries(&tmp)) };
    let kept = tmp.path().join("ottla-ephemeral-kept");
    fs::rename(renamed, &kept).unwrap();
    fs::rename(linked, elsewhere.path().join("moved")).unwrap();
    std::os::unix::fs::symlink(elsewhere.path().join("moved"), linked).unwrap();

    ephemeral(&tmp, "").start().await;
    assert!(!abandoned.exists());
    assert!([&kept, linked].iter().all(|dir| dir.join("data/meta.properties").exists()));
}

#[tokio::test]
async fn directory_is_removed_after_fatal_error() {
    let tmp = TempDir::new().unwrap();
    let mut server = ephemeral(&tmp, "--set log.flush.offset.checkpoint.interval.ms=10 --topic orders:1");
    let address = start(&mut server).await;
    // The next checkpoint cannot be written, which fails the only log directory.
    let obstacle = entries(&tmp)[0].join("data/recovery-point-offset-checkpoint.tmp");
    eventually("the obstacle is created", async || fs::create_dir(&obstacle).ok()).await;
    let _ = Shell::default().run(&format!("produce orders --timeout 1 -b {address}"), "first\n");
    if server.is_running() {
        server.signal(Signal::TERM);
    }
    assert!(!server.wait_for_exit().await.success());
    assert_eq!(entries(&tmp).len(), 0);
}

#[test]
fn invalid_options_and_failed_starts_leave_nothing_behind() {
    let tmp = TempDir::new().unwrap();
    let shell = Shell::default().with("TMPDIR", tmp.path().display());
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for (arguments, expected) in [
        ("--topic orders:0", "1 to 10000 partitions"),
        ("--topic orders:many", "NAME:PARTITIONS"),
        ("--topic :3", "empty string"),
        ("--topic a/b:1", "name is invalid"),
        ("--topic a:1 --topic a:2", "listed twice"),
        ("--topic a.b:1 --topic a_b:1", "collides with `a.b`"),
        ("--topic __consumer_offsets:1", "internal topic"),
        ("--data-dir real", "--data-dir"),
        ("--join localhost:1", "--join"),
        ("--config server.properties", "--config"),
        ("--secure", "--secure"),
        ("--set log.dirs=real", "log.dirs"),
        ("--set metadata.log.dir=real", "metadata.log.dir"),
        ("--set controller.quorum.voters=1@localhost:1", "controller.quorum.voters"),
        ("--set num.partitions=many", "num.partitions"),
        ("--set offsets.topic.replication.factor=3", "cannot create topic `__consumer_offsets`"),
        ("--address-file /nonexistent/address", "--address-file"),
        (&format!("--listen {}", taken.local_addr().unwrap()), "cannot listen"),
    ] {
        shell.fails(&format!("serve --ephemeral {arguments}"), expected);
        assert_eq!(entries(&tmp).len(), 0, "{arguments}");
    }
    shell.fails("serve --topic orders:3", "ottla topic create");
    shell.with("TMPDIR", "/nonexistent").fails("serve --ephemeral", "set TMPDIR");
    shell.with("TMPDIR", "/tmp,/var").fails("serve --ephemeral", "without a comma");
}

#[tokio::test]
async fn variables_of_another_broker_are_ignored() {
    let tmp = TempDir::new().unwrap();
    let real = TempDir::new().unwrap();
    let mut server = ephemeral(&tmp, "--topic orders:1");
    let dir = real.path().display().to_string();
    let variables = [
        ("OTTLA_DATA_DIR", &*dir),
        ("KAFKA_LOG_DIRS", &dir),
        ("KAFKA_CFG_METADATA_LOG_DIR", &dir),
        ("OTTLA_CONFIG", "/nonexistent"),
        ("OTTLA_JOIN", "localhost:1"),
        ("OTTLA_LISTEN", "invalid"),
        ("OTTLA_HTTP_LISTEN", "invalid"),
        ("OTTLA_ADVERTISE", "kafka.invalid"),
        ("KAFKA_PROCESS_ROLES", "controller"),
        ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://kafka.invalid:9092"),
        ("KAFKA_OPTS", "-Djava.security.auth.login.config=/nonexistent"),
        ("CLUSTER_ID", "invalid"),
    ];
    server.environment.extend(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let address = start(&mut server).await;
    Shell::default().run(&format!("produce orders -b {address}"), "first\n").unwrap();
    assert_eq!((entries(&tmp).len(), entries(&real).len()), (1, 0));
}
