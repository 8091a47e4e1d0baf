//! The rule that stored records are read through `RecordReader` (docs/design/limits.md#record-reader).

use crate::source::SourceFile;

/// The calls that decompress without reserving memory, or that allocate for each header.
const CALLS: [&str; 4] =
    [".uncompressed_records(", "scan_records(", "compression::decompress", "OwnedRecord"];

/// The paths below `crates/` that may use them.
const EXCEPTIONS: [&str; 17] = [
    // The reader itself, and test tools.
    "protocol/",
    "sim/",
    "storage/src/testing.rs",
    // The validation of a Produce request, whose memory the shard reserves
    // (docs/design/limits.md#request-limits).
    "storage/src/validation.rs",
    "broker/src/shard/job/validation.rs",
    // Work that handles one large batch at a time.
    "storage/src/compaction/",
    "storage/src/log/timestamps.rs",
    "mirror/src/batches.rs",
    // Data that only the cluster, or the same process, has written.
    "broker/src/node/metadata_log/",
    "broker/src/shard/coordinator/loader.rs",
    "broker/src/shard/job/remote/snapshot.rs",
    "broker/src/shard/remote/consumer.rs",
    "client/src/producer/batch.rs",
    "metadata/src/snapshot/",
    "replication/src/quorum/control.rs",
    "storage/src/remote/manifest.rs",
    // Client telemetry, which has no records (docs/design/operations.md#client-telemetry).
    "monitor/src/clients/telemetry.rs",
];

/// Returns one message for each such call in another file, unless that is a test.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for SourceFile { path, text } in files {
        let Some(relative) = path.strip_prefix("crates/") else { continue };
        if relative.contains("tests") || EXCEPTIONS.iter().any(|exception| relative.starts_with(exception)) {
            continue;
        }

        for call in CALLS.into_iter().filter(|call| text.contains(call)) {
            violations.push(format!("{path}: `{call}` reserves no memory: use a `RecordReader`"));
        }
    }
    violations
}
