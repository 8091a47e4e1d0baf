//! Faults and mistakes whose cause the commands must name.

use std::fs::File;
use std::os::unix::fs::FileExt;

use rustix::process::Signal;

use crate::command::Shell;
use crate::formation::seeded;
use crate::harness::{Server, eventually, free_ports};

fn shell(node: &Server) -> Shell {
    Shell::default().with("OTTLA_BOOTSTRAP", node.address())
}

/// Repeats a command until it fails with a message that contains `expected`.
async fn eventually_fails(shell: &Shell, line: &str, expected: &str) {
    let fails = async || shell.run(line, "").err().filter(|error| error.contains(expected));
    eventually(&format!("`{line}` fails with `{expected}`"), fails).await;
}

#[tokio::test]
async fn corrupt_segment_is_reported_and_skipped_on_the_running_node() {
    let mut node = Server::new(2).set("ottla.monitor.interval.ms", "200");
    node.start().await;
    let shell = shell(&node);
    shell.run("topic create t --partitions 1", "").unwrap();
    for _ in 0..3 {
        assert!(shell.run("produce t", "a\n").unwrap().starts_with("1 record ("));
    }
    // The startup reads the last segment, so the damage is in an earlier one.
    shell.run("topic alter t --set segment.ms=1", "").unwrap();
    eventually("the log has a second segment", async || {
        shell.run("produce t", "b\n").unwrap();
        let files = std::fs::read_dir(node.path("data/t-0")).unwrap().map(|it| it.unwrap().path());
        (files.filter(|path| path.extension().is_some_and(|it| it == "log")).count() > 1).then_some(())
    })
    .await;
    node.stop(Signal::TERM).await;
    let segment = File::options().write(true).open(node.path("data/t-0/00000000000000000000.log"));
    segment.unwrap().write_all_at(b"XXXX", 14).unwrap();
    node.start().await;

    let error = shell.run("consume t", "").unwrap_err();
    for expected in ["t-0", "offset 0", "CORRUPT_MESSAGE", "`ottla diagnose`"] {
        assert!(error.contains(expected), "{error}");
    }
    eventually_fails(&shell, "diagnose", "ottla topic skip-corrupt t:0").await;
    shell.fails("diagnose", "[corrupt_log]\n  - t-0 is corrupt at offset 0");
    assert!(shell.run("migrate status", "").unwrap().contains("blocked: t-0 is corrupt"));
    shell.fails(&format!("doctor {}", node.path("data").display()), "A broker is running on this data");
    shell.prints("topic skip-corrupt t:0", "", "skipped 1 corrupt range").await;
    assert!(shell.run("consume t", "").unwrap().starts_with("a\na\n"));
    shell.prints("diagnose", "", "single_node").await;
}

#[tokio::test]
async fn node_that_waits_for_a_seed_is_recognized() {
    let [mut first, mut second, absent] = seeded();
    let http = format!("127.0.0.1:{}", free_ports());
    first.arguments.extend(["--http-listen".into(), http.clone()]);
    first.spawn();
    second.spawn();
    let shell = shell(&first);
    let reason = format!("{} is unreachable", absent.address());
    eventually_fails(&shell, &format!("health --url {http}"), &reason).await;
    for line in ["cluster", "topic list", "diagnose"] {
        eventually_fails(&shell, line, "is waiting for its seeds").await;
    }
}

#[tokio::test]
async fn seeds_of_separate_clusters_are_a_finding_until_one_joins_the_other() {
    let mut nodes = [(); 2].map(|()| Server::new(2));
    let seeds = nodes.each_ref().map(Server::address).join(",");
    for node in &mut nodes {
        node.start().await;
    }
    for node in &mut nodes {
        node.stop(Signal::TERM).await;
        node.arguments.extend(["--join".into(), seeds.clone()]);
        node.start().await;
    }
    let [first, second] = &mut nodes;
    let evidence = |seed: &Server| format!("its seed {} belonged to the cluster", seed.address());
    shell(first).fails("diagnose", &evidence(second));
    shell(second).fails("diagnose", &evidence(first));

    second.stop(Signal::TERM).await;
    std::fs::remove_dir_all(second.path("data")).unwrap();
    second.start().await;
    eventually("the seed is no longer reported", async || {
        let output = shell(first).run("diagnose", "").unwrap_or_else(|output| output);
        (output.contains("small_quorum") && !output.contains(&evidence(second))).then_some(())
    })
    .await;
}

#[tokio::test]
async fn errors_name_the_option_or_key_to_use() {
    let mut node = Server::new(2)
        .set("min.insync.replicas", "2")
        .set("offsets.topic.num.partitions", "2")
        .set("share.coordinator.state.topic.num.partitions", "2");
    node.start().await;
    let shell = shell(&node);
    shell.run("produce jobs", "a\n").unwrap();
    shell.run("consume jobs --share-group workers --from beginning --count 1 --reject", "").unwrap();
    shell.run("consume jobs --group readers --count 1", "").unwrap();
    shell.prints("group describe workers", "", " START ").await;
    shell.fails("consume jobs --group workers", "Join it with --share-group");
    shell.fails("consume jobs --share-group readers", "Join it with --group");
    shell.fails("consume jobs --share-group readers --from beginning", "Join it with --group");
    shell.fails("broker alter --all --set log.retention.hours=48", "dynamic synonym log.retention.ms");
    shell.fails("topic alter jobs --set retention.hours=1", "Did you mean `retention.ms`?");
    let error = shell.run("produce jobs", &"a".repeat(1_100_000)).unwrap_err();
    assert!(error.contains("--request-size-max"), "{error}");
}
