//! The decoder of the gauges and sums in an OTLP `MetricsData` message.
//!
//! The structs have only singular fields, and repeated ones are read one element at a time. A vector of them
//! would take up to 100 times the size of its input, because an empty element has two bytes.
//!
//! Source: KIP-714; OpenTelemetry `metrics/v1/metrics.proto`, `common/v1/common.proto`.

use bytes::Bytes;
use prost::encoding::{self, DecodeContext};
use prost::{DecodeError, Message};

/// Maximum number of series of one push. Java's producer has about 100 without those of its topics.
const SERIES_MAX: usize = 256;
/// Maximum number of labels of a series.
const LABELS_MAX: usize = 6;
/// Maximum size in bytes of a metric's name, or of a label's key or value. A topic's name fits.
const TEXT_SIZE_MAX: usize = 255;
/// The prefix of the names of all standard metrics.
const NAME_PREFIX: &str = "org.apache.kafka.";
/// `AGGREGATION_TEMPORALITY_DELTA`.
const DELTA: i32 = 1;

/// The numbers of the repeated fields.
const RESOURCE_METRICS: u32 = 1;
const SCOPE_METRICS: u32 = 2;
const METRICS: u32 = 2;
const DATA_POINTS: u32 = 1;
const ATTRIBUTES: u32 = 7;

/// The values of one push.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Metrics {
    /// Sorted by name and labels.
    pub series: Vec<Series>,
    /// `true` if series were omitted, because they exceeded a limit.
    pub is_truncated: bool,
}

/// One finite value of a metric.
#[derive(Debug, PartialEq)]
pub(super) struct Series {
    /// The name without [`NAME_PREFIX`].
    pub name: Box<str>,
    pub labels: Box<[Label]>,
    pub value: f64,
    /// `true` for the increase of a sum since the previous push.
    pub is_delta: bool,
}

type Label = (Box<str>, Box<str>);

#[derive(Message)]
struct Metric {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "bytes", optional, tag = "5")]
    gauge: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "7")]
    sum: Option<Bytes>,
}

#[derive(Message)]
struct Sum {
    #[prost(int32, tag = "2")]
    aggregation_temporality: i32,
}

#[derive(Message)]
struct NumberDataPoint {
    #[prost(double, optional, tag = "4")]
    as_double: Option<f64>,
    #[prost(sfixed64, optional, tag = "6")]
    as_int: Option<i64>,
}

#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Message)]
struct AnyValue {
    #[prost(string, optional, tag = "1")]
    string_value: Option<String>,
    #[prost(int64, optional, tag = "3")]
    int_value: Option<i64>,
}

/// Decodes a `MetricsData` message in linear time. Histograms and values that are not finite are ignored.
///
/// Errors: the message is not valid Protobuf.
pub(super) fn decode(message: Bytes) -> Result<Metrics, DecodeError> {
    let mut metrics = Metrics::default();
    for_each(message, RESOURCE_METRICS, |resource| {
        for_each(resource, SCOPE_METRICS, |scope| for_each(scope, METRICS, |metric| metrics.add(metric)))
    })?;
    metrics.series.sort_by(|a, b| (&a.name, &a.labels).cmp(&(&b.name, &b.labels)));
    metrics.series.shrink_to_fit();
    Ok(metrics)
}

impl Metrics {
    /// Returns the estimated bytes on the heap.
    pub fn memory_size(&self) -> usize {
        let label_size = |(key, value): &Label| size_of::<Label>() + key.len() + value.len();
        let size = |series: &Series| {
            size_of::<Series>() + series.name.len() + series.labels.iter().map(label_size).sum::<usize>()
        };
        self.series.iter().map(size).sum()
    }

    fn add(&mut self, metric: Bytes) -> Result<(), DecodeError> {
        let Metric { name, gauge, sum } = Metric::decode(metric)?;
        let name = name.strip_prefix(NAME_PREFIX).unwrap_or(&name);
        let is_delta =
            sum.clone().map(Sum::decode).transpose()?.is_some_and(|sum| sum.aggregation_temporality == DELTA);

        for_each(sum.or(gauge).unwrap_or_default(), DATA_POINTS, |point| {
            let NumberDataPoint { as_double, as_int } = NumberDataPoint::decode(point.clone())?;
            // Java reports NaN for an average without measurements.
            let value = as_double.or(as_int.map(|integer| integer as f64));
            let Some(value) = value.filter(|value| value.is_finite()) else {
                return Ok(());
            };

            let fits = self.series.len() < SERIES_MAX && name.len() <= TEXT_SIZE_MAX;
            let labels = if fits { labels_of(point)? } else { None };
            match labels {
                Some(labels) => self.series.push(Series { name: name.into(), labels, value, is_delta }),
                None => self.is_truncated = true,
            }
            Ok(())
        })
    }
}

/// Returns the sorted attributes of a data point, or `None` if they exceed a limit.
fn labels_of(point: Bytes) -> Result<Option<Box<[Label]>>, DecodeError> {
    let mut labels = Vec::<Label>::new();
    let mut fits = true;
    for_each(point, ATTRIBUTES, |attribute| {
        let KeyValue { key, value } = KeyValue::decode(attribute)?;
        let AnyValue { string_value, int_value } = value.unwrap_or_default();
        let value = string_value.or(int_value.map(|integer| integer.to_string())).unwrap_or_default();
        fits &= labels.len() < LABELS_MAX && key.len().max(value.len()) <= TEXT_SIZE_MAX;
        if fits {
            labels.push((key.into(), value.into()));
        }
        Ok(())
    })?;

    labels.sort();
    Ok(fits.then(|| labels.into()))
}

/// Passes each element of the repeated message field `number` to `visit`, without copying it.
fn for_each(
    mut message: Bytes,
    number: u32,
    mut visit: impl FnMut(Bytes) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    while !message.is_empty() {
        let (tag, wire_type) = encoding::decode_key(&mut message)?;
        if tag == number {
            let mut element = Bytes::new();
            encoding::bytes::merge(wire_type, &mut element, &mut message, DecodeContext::default())?;
            visit(element)?;
        } else {
            encoding::skip_field(wire_type, tag, &mut message, DecodeContext::default())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ottla_protocol::random::Random;

    use super::*;

    fn field(number: u32, content: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        encoding::bytes::encode(number, &content.to_vec(), &mut bytes);
        bytes
    }

    fn point(value: f64, labels: &[(&str, &str)]) -> Vec<u8> {
        let mut bytes = NumberDataPoint { as_double: Some(value), as_int: None }.encode_to_vec();
        for (key, value) in labels {
            let attribute = [field(1, key.as_bytes()), field(2, &field(1, value.as_bytes()))].concat();
            bytes.extend(field(ATTRIBUTES, &attribute));
        }
        field(DATA_POINTS, &bytes)
    }

    fn gauge(name: &str, points: &[u8]) -> Vec<u8> {
        field(METRICS, &[field(1, name.as_bytes()), field(5, points)].concat())
    }

    fn message(metrics: &[Vec<u8>]) -> Vec<u8> {
        field(RESOURCE_METRICS, &field(SCOPE_METRICS, &metrics.concat()))
    }

    fn example() -> Vec<u8> {
        let count = field(DATA_POINTS, &NumberDataPoint { as_double: None, as_int: Some(3) }.encode_to_vec());
        let sum = [count, Sum { aggregation_temporality: DELTA }.encode_to_vec()].concat();
        message(&[
            gauge("org.apache.kafka.lag", &point(7.5, &[("topic", "orders"), ("partition", "0")])),
            gauge("idle", &point(f64::NAN, &[])),
            field(METRICS, &[field(1, b"errors"), field(7, &sum)].concat()),
            field(METRICS, &[field(1, b"histogram"), field(9, &point(1.0, &[]))].concat()),
        ])
    }

    #[test]
    fn finite_gauges_and_sums_are_decoded_and_sorted() {
        let labels = [("partition".into(), "0".into()), ("topic".into(), "orders".into())];
        let series = vec![
            Series { name: "errors".into(), labels: [].into(), value: 3.0, is_delta: true },
            Series { name: "lag".into(), labels: labels.into(), value: 7.5, is_delta: false },
        ];
        assert_eq!(decode(example().into()), Ok(Metrics { series, is_truncated: false }));
    }

    #[test]
    fn series_beyond_limits_are_omitted() {
        let long = "x".repeat(TEXT_SIZE_MAX + 1);
        for (metric, count) in [
            (gauge("many", &point(1.0, &[]).repeat(50_000)), SERIES_MAX),
            (gauge(&long, &point(1.0, &[])), 0),
            (gauge("long label", &point(1.0, &[("topic", &long)])), 0),
            (gauge("many labels", &point(1.0, &[("a", "b"); LABELS_MAX + 1])), 0),
        ] {
            let metrics = decode(message(&[metric]).into()).unwrap();
            assert_eq!((metrics.series.len(), metrics.is_truncated), (count, true));
        }
    }

    #[test]
    fn deeply_nested_groups_are_rejected() {
        const START_OF_GROUP_3: u8 = 3 << 3 | 3;
        assert!(decode(vec![START_OF_GROUP_3; 1 << 20].into()).is_err());
    }

    #[test]
    fn mutated_messages_fail_or_stay_within_limits() {
        let example = example();
        let mut random = Random::new(714);
        let mut valid_count = 0;
        for _ in 0..20_000 {
            let mut bytes = example.clone();
            for _ in 0..=random.below(3) {
                let index = random.below(bytes.len());
                let byte = random.next_u64() as u8;
                match random.below(4) {
                    0 => bytes.insert(index, byte),
                    1 => bytes.truncate(index + 1),
                    2 => bytes[index] ^= 1 << (byte % 8),
                    _ => bytes[index] = byte,
                }
            }
            if let Ok(metrics) = decode(bytes.into()) {
                valid_count += 1;
                assert!(metrics.series.iter().all(|series| series.value.is_finite()), "{metrics:?}");
                assert!(metrics.memory_size() <= 4 * example.len(), "{metrics:?}");
            }
        }
        assert!((500..19_000).contains(&valid_count), "{valid_count} mutations were valid");
    }
}
