//! A broker whose S3 server hangs or throttles, and one that is killed during an upload.

use std::time::{Duration, Instant};

use ottla_seaweedfs::SeaweedFs;
use rustix::process::Signal;

use super::fixture::{RECORDS_PER_MIB, Topic, broker_at};
use super::proxy::{Fault, Proxy};
use crate::harness::eventually;

/// Aiven's plug-in, issue 820: an upload without a deadline stopped all copying of its partition.
#[tokio::test]
async fn s3_hanging_store_leaves_produce_and_tail_reads_working_and_uploads_resume() {
    let s3 = SeaweedFs::start().unwrap();
    let mut server = broker_at(&s3.url("p")).set("ottla.remote.storage.timeout.ms", "3000");
    server.start().await;
    let mut topic = Topic::create(&server, 3, 1).await;
    topic.produce(&server, RECORDS_PER_MIB).await;
    topic.wait_until_only_remote(&server, 0).await;

    s3.signal(Signal::STOP).unwrap();
    let logged_size = server.output().len();
    topic.produce(&server, 2 * RECORDS_PER_MIB).await;
    let has_timed_out = async || server.output()[logged_size..].contains("is unavailable").then_some(());
    eventually("a call to the store times out", has_timed_out).await;
    topic.produce(&server, 1).await;
    topic.verify_from(&server, RECORDS_PER_MIB).await;
    assert!(topic.local_start_offsets(&server).iter().all(|offset| *offset <= RECORDS_PER_MIB));

    s3.signal(Signal::CONT).unwrap();
    topic.wait_until_only_remote(&server, 2 * RECORDS_PER_MIB).await;
    topic.verify_from(&server, 0).await;
}

/// Ends a broker with `signal` while its upload hangs after the first part, and starts it again. Returns the
/// duration of the stop.
async fn check_interrupted_upload(signal: Signal) -> Duration {
    let s3 = SeaweedFs::start().unwrap();
    let proxy = Proxy::start(&s3, Fault::LoseSecondPart);
    let mut server = broker_at(&proxy.url()).set("ottla.remote.storage.timeout.ms", "600000");
    server.start().await;
    let mut topic = Topic::create(&server, 1, 9).await;
    topic.produce(&server, 9 * RECORDS_PER_MIB).await;
    let count = |part: &str| s3.keys().unwrap().iter().filter(|key| key.contains(part)).count();
    let is_hanging = async || (proxy.fault_count() == 1 && count(".uploads/") > 0).then_some(());
    eventually("the upload hangs", is_hanging).await;

    let start = Instant::now();
    assert_eq!(server.stop(signal).await.success(), signal == Signal::TERM);
    let duration = start.elapsed();
    server.start().await;
    topic.wait_until_only_remote(&server, 0).await;
    eventually("the parts and their marker are removed", async || (count(".upload") == 0).then_some(()))
        .await;
    topic.verify_from(&server, 0).await;
    duration
}

/// Redpanda, issue 8331: a stop waited ten minutes for its uploads.
#[tokio::test]
async fn s3_stop_does_not_wait_for_hanging_upload() {
    assert!(check_interrupted_upload(Signal::TERM).await < Duration::from_secs(20));
}

#[tokio::test]
async fn s3_parts_of_upload_of_killed_broker_are_removed() {
    check_interrupted_upload(Signal::KILL).await;
}

/// AutoMQ, issue 3177: a 503 crashed a broker during its start.
#[tokio::test]
async fn s3_slow_down_responses_are_survived() {
    let s3 = SeaweedFs::start().unwrap();
    let proxy = Proxy::start(&s3, Fault::SlowDown);
    let mut server = broker_at(&proxy.url());
    server.start().await;
    let mut topic = Topic::create(&server, 3, 1).await;
    topic.produce(&server, 2 * RECORDS_PER_MIB).await;
    topic.wait_until_only_remote(&server, RECORDS_PER_MIB).await;
    server.stop(Signal::KILL).await;
    let fault_count = proxy.fault_count();
    server.start().await;
    topic.verify_from(&server, 0).await;
    assert!(proxy.fault_count() > fault_count && !server.output().contains("ERROR"));
}
