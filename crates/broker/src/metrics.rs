//! The counters and histograms of a shard.

mod histogram;

pub use histogram::Histogram;
