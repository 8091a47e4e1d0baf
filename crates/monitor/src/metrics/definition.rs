//! The columns of the metric table.

/// One row of the table.
#[derive(Debug)]
pub(crate) struct Definition {
    /// The heading under which the reference page lists the metric.
    pub section: &'static str,
    pub scope: Scope,
    pub kind: Kind,
    pub name: &'static str,
    pub labels: &'static [&'static str],
    /// Kafka's JMX bean, or an empty string if there is none.
    pub bean: &'static str,
    pub help: &'static str,
}

/// The subject of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The node that emits the series.
    Node,
    /// The cluster. Exactly one node emits each series, and `/metrics/cluster` collects them all.
    Cluster,
}

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Gauge,
    Counter,
    /// Kafka's form of a distribution: gauges in milliseconds with the label `quantile`, and a counter with
    /// the suffix `_count_total`.
    Quantiles,
    /// A Prometheus histogram, in seconds.
    Histogram,
}

/// Prefixes of Strimzi's names, and their spelling in jmx_exporter's example rules. Dashboards use both.
const SPELLINGS: [(&str, &str); 2] = [
    ("kafka_server_raftmetrics_", "kafka_server_raft_metrics_"),
    ("kafka_server_raftchannelmetrics_", "kafka_server_raft_channel_metrics_"),
];

impl Definition {
    /// Returns the second name under which the metric is served, if it has one.
    pub fn alias(&self) -> Option<String> {
        SPELLINGS.iter().find_map(|(own, other)| Some(format!("{other}{}", self.name.strip_prefix(own)?)))
    }

    /// Returns `true` if `ottla.metrics.per.partition.enable=false` omits the metric.
    pub fn is_per_partition(&self) -> bool {
        self.labels.contains(&"partition")
    }
}

macro_rules! metrics {
    ($($scope:ident $section:literal {
        $($variant:ident: $kind:ident $name:literal [$($label:literal),*] $bean:literal $help:literal;)*
    })*) => {
        /// A metric. Its discriminant is its index in [`DEFINITIONS`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Metric {
            $($(#[doc = $help] $variant,)*)*
        }

        /// The rows of the table.
        pub(crate) static DEFINITIONS: &[super::definition::Definition] = &[$($(
            super::definition::Definition {
                section: $section,
                scope: super::definition::Scope::$scope,
                kind: super::definition::Kind::$kind,
                name: $name,
                labels: &[$($label),*],
                bean: $bean,
                help: $help,
            },
        )*)*];
    };
}
pub(super) use metrics;
