//! The recent writes to a node's partitions, sample by sample.

use serde::{Deserialize, Serialize};

/// Minimum records per second of a sample with steady writes. Below that, a long pause is chance.
const STEADY_RATE_MIN: f32 = 1.0;

/// A query for the recent writes of topics that the node leads in part. It needs `DESCRIBE` on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WritesQuery {
    /// The names. An empty list selects the topics that have most recently had a [`TopicWrites::stop`].
    pub topics: Vec<String>,
}

/// The writes to one node's partitions of a topic, since the last change of their leadership.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicWrites {
    /// The name.
    pub topic: String,
    /// The indexes of the partitions that the node leads.
    pub partitions: Vec<i32>,
    /// The time between two samples.
    pub interval_ms: f64,
    /// Records per second in each sample, newest first.
    pub rates: Vec<f32>,
    /// Some of the producers.
    pub writers: Vec<WriterActivity>,
}

/// The writes of the producers with one pattern of client ids on one host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WriterActivity {
    /// The client id with `*` for its generated parts.
    pub client: String,
    /// The IP address.
    pub host: String,
    /// `true` for each sample in which they wrote, newest first. It starts with their first write.
    pub has_written: Vec<bool>,
    /// `true` if any client on `host` has read or written on the node well after their last write.
    pub has_host_returned: bool,
}

/// The end of steady writes to a node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct WriteStop {
    /// Number of samples since the last one with steady writes.
    pub age: usize,
    /// The mean records per second in the steady samples before the stop.
    pub rate: f32,
}

impl WriteStop {
    /// Number of samples with steady writes that must precede a stop.
    pub const STEADY_SAMPLES: usize = 5;
    /// Minimum number of samples without steady writes that counts as a stop.
    pub const AGE_MIN: usize = 8;

    /// Returns the positions of the steady samples in a history that has the newest sample first.
    #[must_use]
    pub fn steady_samples(self) -> std::ops::Range<usize> {
        self.age..self.age + Self::STEADY_SAMPLES
    }
}

impl TopicWrites {
    /// Returns the end of the writes, if they were steady and have not resumed.
    #[must_use]
    pub fn stop(&self) -> Option<WriteStop> {
        let age = self.rates.iter().position(|rate| *rate >= STEADY_RATE_MIN)?;
        let before = self.rates.get(age..age + WriteStop::STEADY_SAMPLES)?;
        if age < WriteStop::AGE_MIN || before.iter().any(|rate| *rate < STEADY_RATE_MIN) {
            return None;
        }

        Some(WriteStop { age, rate: before.iter().sum::<f32>() / before.len() as f32 })
    }
}
