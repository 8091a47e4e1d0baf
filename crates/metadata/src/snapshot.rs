//! Metadata snapshots: conversion between images and records, and the `.checkpoint` file format.
//!
//! ```text
//! file = control batch [SnapshotHeader (+ KRaftVersion, Voters)]
//!      + data batches
//!      + control batch [SnapshotFooter]
//! ```
//! `bootstrap.checkpoint` has the same format.

mod file;
mod records;

pub use file::{Snapshot, SnapshotError, decode, decode_timestamp, encode, encoded_size};
pub(crate) use records::partition_record;
pub use records::snapshot_records;

use crate::delta::{DeltaError, MetadataDelta};
use crate::image::{MetadataImage, Provenance};

/// Builds an image by replaying the records of a snapshot.
///
/// `last_contained` holds the snapshot's end offset minus one, and the snapshot's epoch.
///
/// Errors: the records are inconsistent with each other.
pub fn image_of(snapshot: &Snapshot, mut last_contained: Provenance) -> Result<MetadataImage, DeltaError> {
    last_contained.last_contained_log_timestamp = snapshot.last_contained_log_timestamp;

    let mut delta = MetadataDelta::default();
    for record in &snapshot.records {
        delta.replay(last_contained, record)?;
    }

    let mut image = delta.apply();
    image.provenance = last_contained;
    Ok(image)
}
