//! Runs the scenarios of `data_plane` on a broker with three shards. No client may see a difference.

#[path = "data_plane/main.rs"]
mod data_plane;

use data_plane::setup;
