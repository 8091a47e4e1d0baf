//! Tests of shards and nodes, through their requests and responses.

mod authorization;
mod data_plane;
mod reference_pages;
mod replication;
mod trash_crashes;
