//! `ottla doctor` and `ottla serve` on the same damaged directories.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use ottla_protocol::record::{BatchBuilder, BatchOptions, batches};
use rustix::process::Signal;
use serde_json::Value;

use crate::command::Shell;
use crate::harness::{Server, eventually};

const META: &str = "a/meta.properties";
const METADATA_LOG: &str = "a/__cluster_metadata-0/00000000000000000000.log";
const SNAPSHOT: &str = "a/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";

/// A change to the stopped node in the given directory, whose log directories are `a` and `b`.
type Damage = fn(&Path);

/// Damage that prevents the start, and a part of the problem that the doctor must report.
const REJECTED: &[(&str, Damage)] = &[
    ("is not formatted, but", |root| remove(root, META)),
    ("holds logs but no `meta.properties`", |root| remove(root, "b/meta.properties")),
    ("no version", |root| write(root, META, "garbage")),
    ("different clusters", |root| replace(root, "b/meta.properties", "cluster.id=", "cluster.id=x")),
    ("belongs to node 71", |root| replace(root, "b/meta.properties", "node.id=", "node.id=7")),
    ("the same directory.id", |root| copy(root, META, "b/meta.properties")),
    ("ZooKeeper", |root| {
        remove(root, "a/__cluster_metadata-0");
        replace(root, META, "version=1", "version=0\nbroker.id=1");
    }),
    ("metadata.version is at level 999", |root| {
        append(root, 12, &[&string("metadata.version"), &999_i16.to_be_bytes()]);
    }),
    ("this version cannot decode", |root| append(root, 99, &[])),
    ("tiered storage", |root| set_config(root, (2, "orders"), "remote.storage.enable", "true")),
    ("dynamic broker config", set_unsupported_config),
    ("dynamic broker config", |root| {
        register_second_broker(root);
        set_unsupported_config(root);
    }),
    ("the metadata log is missing", |root| remove(root, "a/__cluster_metadata-0")),
    ("corrupt", |root| write(root, SNAPSHOT, "garbage")),
    ("corrupt", |root| {
        let mut log = fs::read(root.join(METADATA_LOG)).unwrap();
        log[70] ^= 1;
        write(root, METADATA_LOG, log);
    }),
    ("quorum-state", |root| write(root, "a/__cluster_metadata-0/quorum-state", "{")),
    ("unexpected metadata location", |root| copy(root, "a/__cluster_metadata-0", "b")),
    ("duplicate replica", duplicate_replicas),
    ("duplicate replica", |root| {
        register_second_broker(root);
        duplicate_replicas(root);
    }),
    ("cannot read and write", |root| chmod(root, "a", 0o555)),
    ("cannot read and write", |root| chmod(root, "a/.lock", 0o444)),
    ("cannot read and write", |root| chmod(root, METADATA_LOG, 0o444)),
    ("Permission denied", |root| chmod(root, META, 0)),
    ("cannot read the join file", |root| write(root, "a/ottla-join.pem", "garbage")),
    ("has lost both", |root| write(root, "a/ottla-ca.pem", "")),
    ("ottla-", |root| write(root, "a/ottla-node.pem", "garbage")),
];

/// Damage that does not prevent the start, and a part of the problem that the doctor must report, if any.
const ACCEPTED: &[(&str, Damage)] = &[
    ("", |_| {}),
    ("", register_second_broker),
    ("", |root| chmod(root, SNAPSHOT, 0o444)),
    ("", |root| remove(root, "a/__cluster_metadata-0/quorum-state")),
    ("not a partition name", |root| fs::create_dir(root.join("b/backup")).unwrap()),
    ("no version", |root| write(root, "b/meta.properties", "garbage")),
    ("cannot read and write", |root| chmod(root, "b/.lock", 0o444)),
];

fn write(root: &Path, file: &str, content: impl AsRef<[u8]>) {
    fs::write(root.join(file), content).unwrap();
}

fn replace(root: &Path, file: &str, from: &str, to: &str) {
    write(root, file, fs::read_to_string(root.join(file)).unwrap().replace(from, to));
}

fn remove(root: &Path, path: &str) {
    fs::remove_file(root.join(path)).or_else(|_| fs::remove_dir_all(root.join(path))).unwrap();
}

fn copy(root: &Path, from: impl AsRef<Path>, to: &str) {
    assert!(Command::new("cp").arg("-a").args([root.join(from), root.join(to)]).status().unwrap().success());
}

fn chmod(root: &Path, path: &str, mode: u32) {
    fs::set_permissions(root.join(path), Permissions::from_mode(mode)).unwrap();
}

/// Copies a replica to the other log directory, and makes the metadata name neither.
fn duplicate_replicas(root: &Path) {
    let log = fs::read(root.join(METADATA_LOG)).unwrap();
    let name = string("orders");
    let topic_id = &log[log.windows(name.len()).position(|it| it == name).unwrap() + name.len()..][..16];
    let node = [2, 0, 0, 0, 1];
    let no_nodes = [1];
    let epoch = 9_i32.to_be_bytes();
    for partition in [0, 1].map(i32::to_be_bytes) {
        // Version 0 of a PartitionRecord has no directories.
        append(
            root,
            3,
            &[&partition, topic_id, &node, &node, &no_nodes, &no_nodes, &node[1..], &epoch, &epoch],
        );
    }
    let replica = ["a/orders-0", "a/orders-1"].into_iter().find(|path| root.join(path).exists());
    copy(root, replica.unwrap(), "b");
}

fn string(text: &str) -> Vec<u8> {
    [&[u8::try_from(text.len() + 1).unwrap()], text.as_bytes()].concat()
}

/// Appends version 0 of a metadata record without validation, as another controller could have.
fn append(root: &Path, record_type: u8, fields: &[&[u8]]) {
    let log = fs::read(root.join(METADATA_LOG)).unwrap();
    let last = *batches(&log).last().unwrap().unwrap().header();
    let base_offset = last.next_offset();
    let leader_epoch = last.leader_epoch;
    let mut batch = BatchBuilder::new(BatchOptions { base_offset, leader_epoch, ..BatchOptions::default() });
    let value = [&[1, record_type, 0][..], &fields.concat(), &[0]].concat();
    batch.append(last.max_timestamp, None, Some(&value), &[]).unwrap();
    write(root, METADATA_LOG, [log, batch.build()].concat());
}

fn set_config(root: &Path, (resource_type, resource): (u8, &str), key: &str, value: &str) {
    append(root, 4, &[&[resource_type], &string(resource), &string(key), &string(value)]);
}

fn set_unsupported_config(root: &Path) {
    set_config(root, (4, ""), "principal.builder.class", "a.Builder");
}

/// Makes the node start in cluster mode, in which it scans its directories later.
fn register_second_broker(root: &Path) {
    let no_endpoints = 1;
    let no_features = 1;
    let no_rack = 0;
    let is_fenced = 1;
    let rest = [no_endpoints, no_features, no_rack, is_fenced];
    append(root, 0, &[&2_i32.to_be_bytes(), &[7; 16], &1_i64.to_be_bytes(), &rest]);
}

/// Returns the names and contents of everything below `dir`.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let paths = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| contents(&path).into_iter().chain([(path.clone(), fs::read(path).ok())])).collect()
}

/// Returns a node with the log directories `a` and `b`. It is subject to file permissions even as root.
fn node() -> Server {
    let server = Server::new(2);
    let log_dirs = format!("{},{}", server.path("a").display(), server.path("b").display());
    let mut server = server.set("log.dirs", &log_dirs);
    server.launcher = vec!["env".into()];
    if rustix::process::geteuid().is_root() {
        server.launcher = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"].map(String::from).into();
    }
    server
}

async fn running_node() -> Server {
    let mut server = node();
    server.start().await;
    let shell = Shell::default();
    shell.run(&format!("topic create orders --partitions 2 -b {}", server.address()), "").unwrap();
    shell.run(&format!("produce orders -b {}", server.address()), "first\n").unwrap();
    let is_placed = |dir| ["orders-0", "orders-1"].iter().any(|name| server.path(dir).join(name).exists());
    eventually("each directory has a replica", async || (is_placed("a") && is_placed("b")).then_some(()))
        .await;
    server
}

/// Runs the doctor on the directories of `server`, and checks its report.
fn check_doctor(server: &Server, arguments: &[&str], expected: &str, starts: bool) {
    let mut command = Command::new(&server.launcher[0]);
    command.args(&server.launcher[1..]).args([env!("CARGO_BIN_EXE_ottla"), "doctor", "--json"]);
    let output = command.args([server.path("a"), server.path("b")]).args(arguments).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    assert_eq!(report["starts"], starts, "{expected}: {report:#}");
    assert_eq!(output.status.success(), expected.is_empty(), "{expected}: {report:#}");
    let is_expected = |finding: &Value| {
        finding["problem"] == true
            && finding["remedy"].is_string()
            && finding["what"].to_string().contains(expected)
    };
    let findings = report["findings"].as_array().unwrap();
    assert!(expected.is_empty() || findings.iter().any(is_expected), "{expected}: {report:#}");
}

async fn starts(server: &mut Server) -> bool {
    server.spawn();
    let result = async || {
        let is_running = server.is_running();
        let is_ready = server.output().lines().any(|line| line.starts_with("ready"));
        (is_ready || !is_running).then_some(is_ready)
    };
    eventually("the server is ready or has exited", result).await
}

fn assert_causes_are_printed_once(output: &str) {
    for line in output.lines().filter(|line| line.starts_with("error: ")) {
        let (_, cause) = line.rsplit_once(": ").unwrap();
        assert_eq!(line.matches(cause).count(), 1, "{line}");
    }
}

#[tokio::test]
async fn corrupt_journal_is_one_problem_that_a_repair_removes() {
    let mut server = Server::new(1);
    server.start().await;
    let shell = Shell::default();
    for _ in 0..3 {
        shell.run(&format!("produce orders -b {}", server.address()), "record\n").unwrap();
    }
    server.stop(Signal::KILL).await;
    let data = server.path("data");
    let is_journal = |path: &PathBuf| path.to_string_lossy().contains(".ottla_journal");
    let journal = contents(&data).into_keys().find(is_journal).unwrap();
    let mut bytes = fs::read(&journal).unwrap();
    bytes[70] ^= 1;
    fs::write(&journal, bytes).unwrap();
    assert!(!starts(&mut server).await && server.output().contains("the journal is corrupt"));
    assert_causes_are_printed_once(&server.output());
    server.wait_for_exit().await;

    let report = Command::new(env!("CARGO_BIN_EXE_ottla")).arg("doctor").arg(&data).output().unwrap();
    let report = String::from_utf8(report.stdout).unwrap();
    assert!(report.contains("\n1 problem found") && report.contains("--repair would"), "{report}");
    let report = shell.run(&format!("doctor --repair {}", data.display()), "").unwrap();
    assert!(report.contains("No problems found"), "{report}");
    assert!(starts(&mut server).await);
}

#[tokio::test]
async fn doctor_and_serve_agree_on_damaged_directories() {
    let mut healthy = running_node().await;
    healthy.stop(Signal::TERM).await;
    let cases = REJECTED.iter().map(|case| (case, false)).chain(ACCEPTED.iter().map(|case| (case, true)));
    for ((expected, damage), is_accepted) in cases {
        let mut server = node();
        // A node in cluster mode reaches its own controller at the address in the metadata log.
        server.arguments.extend(["--controller-listen".into(), format!("127.0.0.1:{}", healthy.port + 1)]);
        let root = server.path("");
        ["a", "b"].into_iter().for_each(|dir| copy(&root, healthy.path(dir), dir));
        damage(&root);
        let before = contents(&root);
        check_doctor(&server, &[], expected, is_accepted);
        assert!(contents(&root) == before, "{expected}: the doctor has changed the directories");
        assert_eq!(starts(&mut server).await, is_accepted, "{expected}");
        assert_causes_are_printed_once(&server.output());
        // The temporary directory must be removable.
        chmod(&root, "a", 0o755);
    }
}

#[tokio::test]
async fn doctor_and_serve_agree_on_locks_and_configurations() {
    let mut server = running_node().await;
    check_doctor(&server, &[], "", true);
    let listeners = format!("listeners=PLAINTEXT://{}", server.address());
    check_doctor(&server, &["--set", &listeners], "", true);
    server.signal(Signal::STOP);
    let stat = format!("/proc/{}/stat", server.pid().as_raw_nonzero());
    eventually("the broker is stopped", async || fs::read_to_string(&stat).unwrap().find(") T ")).await;
    check_doctor(&server, &[], "accepts connections but does not respond", true);
    server.signal(Signal::CONT);
    let mut second = node().set("log.dirs", &server.path("a").display().to_string());
    assert!(!starts(&mut second).await);
    server.stop(Signal::TERM).await;

    let port = std::net::TcpListener::bind(server.address()).unwrap();
    check_doctor(&server, &["--set", &listeners], "another process listens on port", false);
    drop(port);
    for is_posix in [false, true] {
        let file = fs::File::options().write(true).open(server.path("a/.lock")).unwrap();
        let operation = rustix::fs::FlockOperation::LockExclusive;
        if is_posix { rustix::fs::fcntl_lock(&file, operation) } else { rustix::fs::flock(&file, operation) }
            .unwrap();
        check_doctor(&server, &[], "which is not a running Ottla node", false);
    }

    let kafka = format!(
        "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
         controller.quorum.bootstrap.servers=localhost:1\n{listeners},CONTROLLER://127.0.0.1:{}",
        server.port + 1
    );
    let file = server.path("server.properties").display().to_string();
    fs::write(&file, kafka).unwrap();
    check_doctor(&server, &["--config", &file], "", true);
    // Only a node without a Kafka configuration formats a new disk.
    remove(&server.path(""), "b");
    fs::create_dir(server.path("b")).unwrap();
    check_doctor(&server, &[], "", true);
    for (arguments, expected) in [
        (["--node-id", "2"], "belongs to node 1"),
        (["--cluster-id", "MkU3OEVBNTcwNTJENDM2Qg"], "MkU3OEVBNTcwNTJENDM2Qg"),
        (["--config", &file], "b is not formatted"),
    ] {
        check_doctor(&server, &arguments, expected, false);
        server.arguments.extend(arguments.map(String::from));
        assert!(!starts(&mut server).await && server.output().contains(expected));
        server.wait_for_exit().await;
        server.arguments.truncate(server.arguments.len() - 2);
    }
}

#[tokio::test]
async fn doctor_rejects_paths_that_are_not_data_directories() {
    let mut server = Server::new(1).set("node.id", "2");
    server.start().await;
    server.stop(Signal::TERM).await;
    fs::create_dir(server.path("empty")).unwrap();
    let instead = format!("data directory instead: {}", server.path("data").display());
    for (path, expected) in [
        ("missing", "does not exist"),
        ("empty", "not a data directory"),
        ("output", "Not a directory"),
        ("", &instead),
        ("data/__cluster_metadata-0", &instead),
    ] {
        Shell::default().fails(&format!("doctor {}", server.path(path).display()), expected);
    }
    assert!(!server.path("missing").exists());
    let report = Shell::default().run(&format!("doctor {}", server.path("data").display()), "").unwrap();
    assert!(report.contains("--node-id 2"), "{report}");
}

#[tokio::test]
async fn missing_relative_directory_does_not_hide_the_others() {
    let mut server = Server::new(1);
    server.start().await;
    server.stop(Signal::TERM).await;
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
    command.args(["doctor", "--json", "--set", "log.dirs=new,data", "--set", "metadata.log.dir=data"]);
    command.args(["--node-id", "2"]);
    let output = command.current_dir(server.path("")).output().unwrap();
    // The dry run finds the mismatch only if it can still read `data`.
    assert!(String::from_utf8_lossy(&output.stdout).contains("belongs to node 1"), "{output:?}");
    assert!(!server.path("new").exists());
}
