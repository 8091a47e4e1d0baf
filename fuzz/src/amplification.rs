//! The `amplification` target: no request may cost much more than the broker reserves for it.
//!
//! The input selects an API and seeds a generator that follows the API's schema. It fills one array with
//! thousands of elements, equal or distinct, makes some strings long, and mostly names things that exist.
//! Peak memory, response size and bytes written must stay within the broker's estimate, which is computed
//! from the size of the request.

// The code generator uses the rest of the module.
#[allow(dead_code)]
#[path = "../../xtask/src/codegen/schema.rs"]
mod schema;

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use ottla_broker::fuzzing::amplification::{CLUSTER_ID, Cost, Fixture, GROUPS, MEMBER, TOPIC};
use ottla_protocol::api::{ApiKey, Listener};
use ottla_protocol::frame;
use ottla_protocol::fuzzing::{Random, Target};
use ottla_protocol::record::{BatchBuilder, BatchOptions, Compression};
use ottla_protocol::time::Timestamp;
use ottla_protocol::types::Uuid;
use ottla_protocol::wire::Writer;
use schema::{Field, Kind, Message, Shape, Type};

/// The target checks peak memory itself: the total of all allocations has no useful bound.
pub const TARGET: Target = Target { name: "amplification", run, seed, memory_max: |_| u64::MAX / 100 };

/// Number of elements in the one large array of a request.
const LARGE_COUNT: usize = 2_000;
/// Bytes that any request may cost beyond its estimate: buffers of codecs, and space reserved in new
/// segments.
const ALLOWANCE: usize = 2 << 20;

/// The schemas of all served APIs.
static REQUESTS: LazyLock<Vec<(ApiKey, Message)>> = LazyLock::new(|| {
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/protocol/schema"));
    let paths = files.expect("the source tree is there").map(|file| file.expect("it is readable").path());
    let messages =
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "txt")).flat_map(|path| {
            schema::parse(&fs::read_to_string(path).expect("it is readable")).expect("the schemas are valid")
        });

    let requests = messages.filter(|message| message.kind == Kind::Request);
    let mut served: Vec<_> = requests
        .filter_map(|message| Some((ApiKey::try_from(message.number?).ok()?, message)))
        .filter(|(api, _)| {
            [Listener::Broker, Listener::Controller].iter().any(|on| ottla_broker::is_served(*api, *on))
        })
        .collect();
    served.sort_by_key(|(_, message)| message.number);
    served
});

fn seed(random: &mut Random) -> Vec<u8> {
    random.bits().to_be_bytes().to_vec()
}

fn run(input: &[u8]) -> bool {
    // The input is only hashed into a seed, so a mutation gives an unrelated request.
    let seed = input.iter().fold(0, |seed, byte| Random::new(seed ^ u64::from(*byte)).bits());
    let (api, message) = Random::new(seed).choose(&REQUESTS);
    check(*api, message, seed).unwrap_or_else(|violation| {
        // The runner does not print the messages of panics.
        println!("{violation}");
        panic!("{violation}")
    })
}

/// Sends one generated request. Returns `true` if it got a response. Errors: a description of the excess.
fn check(api: ApiKey, message: &Message, seed: u64) -> Result<bool, String> {
    let (request, description) = generate(api, message, seed);
    let mut fixture = Fixture::new(api);

    let mut cost = Cost::default();
    let peak = allocation_counter::measure(|| cost = fixture.send(&request)).bytes_max;
    // The simulated disk keeps written bytes in memory, in a growing buffer and in a synced copy.
    let peak = usize::try_from(peak).unwrap_or(usize::MAX).saturating_sub(3 * cost.written);

    if peak.max(cost.response).max(cost.written) > cost.estimate + ALLOWANCE {
        return Err(format!("{description} of {} bytes has peak memory {peak} and {cost:?}", request.len()));
    }
    Ok(cost.response > 0)
}

/// Returns a request frame without its length, and a description of it.
fn generate(api: ApiKey, message: &Message, seed: u64) -> (Vec<u8>, String) {
    // `seed` itself has chosen the API. Its complement keeps these choices independent of that one.
    let mut random = Random::new(!seed);
    let version =
        random.choose(&(api.min_version()..=api.max_stable_version()).collect::<Vec<_>>()).to_owned();

    let mut writer = Writer::new();
    let _ = frame::begin_request(&mut writer, api, version, 0, Some("fuzzer"));
    writer.set_flexible(message.flexible_from.is_some_and(|from| version >= from));

    let fields = message
        .structs
        .iter()
        .flat_map(|structure| &structure.fields)
        .filter(|field| is_present(field, version));
    let arrays: Vec<_> = fields.clone().filter(|field| matches!(field.shape, Shape::Array(_))).collect();
    let strings: Vec<_> = fields.filter(|field| matches!(field.shape, Shape::One(Type::String))).collect();

    // Choose the array that gets thousands of elements, and in a third of the requests a string that is long.
    let large = (!arrays.is_empty()).then(|| *random.choose(&arrays));
    let long = (!strings.is_empty() && random.one_in(3)).then(|| *random.choose(&strings));
    let is_distinct = random.bool();
    let choices = random.bits();

    let mut generator = Generator { message, version, large, long, is_distinct, choices, writer };
    generator.structure(&message.structs[0].name, None);

    let [large, long] = [large, long].map(|field| field.map(|field| &field.name));
    let description =
        format!("{api} v{version} (seed {seed}, large {large:?}, long {long:?}, distinct {is_distinct})");
    (generator.writer.into_vec().split_off(frame::FRAME_LENGTH_SIZE), description)
}

fn is_present(field: &Field, version: i16) -> bool {
    field.tag.is_none() && (field.versions.first..=field.versions.last).contains(&version)
}

struct Generator<'a> {
    message: &'a Message,
    version: i16,
    /// The array that has [`LARGE_COUNT`] elements.
    large: Option<&'a Field>,
    /// The string that is long.
    long: Option<&'a Field>,
    /// Whether the elements of the large array differ in their names and numbers.
    is_distinct: bool,
    /// Seeds the choice of each field's value, which is the same in all elements.
    choices: u64,
    writer: Writer,
}

impl Generator<'_> {
    /// Writes a struct. `index` is its position if it is, or is nested in, an element of the large array.
    fn structure(&mut self, name: &str, index: Option<usize>) {
        let message = self.message;
        let version = self.version;
        let structure =
            message.structs.iter().find(|structure| structure.name == name).expect("the schema is valid");

        for field in structure.fields.iter().filter(|field| is_present(field, version)) {
            let is_nullable =
                field.nullable.is_some_and(|range| (range.first..=range.last).contains(&version));
            let is_chosen =
                [self.large, self.long].iter().flatten().any(|chosen| std::ptr::eq(*chosen, field));
            let mut random = self.random_for(field);

            // A null list of topics usually means all topics.
            let is_null =
                is_nullable && !is_chosen && random.one_in(if field.name == "Topics" { 2 } else { 8 });

            match &field.shape {
                Shape::Array(_) | Shape::One(Type::Bytes | Type::Records) if is_null => {
                    self.writer.length(None)
                }
                Shape::One(Type::String) if is_null || (is_nullable && !is_chosen && is_optional(field)) => {
                    self.writer.nullable_string(None);
                }
                Shape::One(Type::Struct(name)) if is_nullable => {
                    self.writer.present(true);
                    self.structure(name, index);
                }
                Shape::One(kind) => self.value(field, kind, index, &mut random),
                Shape::Array(kind) if is_chosen && index.is_none() => {
                    self.writer.length(Some(LARGE_COUNT));
                    // Each element gets a copy of the same generator, so all make the same choices.
                    for position in 0..LARGE_COUNT {
                        self.value(field, kind, Some(position), &mut random.clone());
                    }
                }
                // A member that joins must not own tasks or partitions.
                Shape::Array(_) if is_optional(field) => self.writer.length(Some(0)),
                Shape::Array(kind) => {
                    self.writer.length(Some(1));
                    self.value(field, kind, index, &mut random);
                }
            }
        }

        self.writer.no_tagged_fields();
    }

    /// Returns a generator that depends only on the request and the field's name, so that the field has the
    /// same value in all elements.
    fn random_for(&self, field: &Field) -> Random {
        Random::new(
            field.name.bytes().fold(self.choices, |seed, byte| Random::new(seed ^ u64::from(byte)).bits()),
        )
    }

    /// Writes one value of `field`. `index` is as for [`Self::structure`].
    fn value(&mut self, field: &Field, kind: &Type, index: Option<usize>, random: &mut Random) {
        let distinct = if self.is_distinct { index } else { None };
        let name = field.name.as_str();
        let number = number(name, distinct, random);

        match kind {
            Type::Bool => self.writer.bool(random.one_in(3)),
            Type::I8 => self.writer.i8(number as i8),
            Type::I16 | Type::U16 => self.writer.i16(number as i16),
            Type::I32 | Type::U32 => self.writer.i32(number as i32),
            Type::I64 => self.writer.i64(number),
            Type::F64 => self.writer.f64(1.0),
            Type::Uuid => self.writer.uuid(Uuid::from_u128(distinct.map_or(1, |index| index as u128 + 1))),
            Type::Bytes => self.writer.bytes(&[0; 16]),
            Type::Records => self.writer.bytes(&batch(index.is_none(), random)),
            Type::Struct(name) => self.structure(name, index),
            Type::String => {
                let mut text = text(self.message, name, random).to_owned();
                if let Some(index) = distinct
                    && !random.one_in(4)
                {
                    text += &index.to_string();
                }
                if self.long.is_some_and(|long| std::ptr::eq(long, field)) {
                    text += &"x".repeat(if index.is_some() { 240 } else { *random.choose(&[240, 8_000]) });
                }
                self.writer.string(&text);
            }
        }
    }
}

/// Returns `true` if a value in this field makes most requests invalid, so that it is left null or empty.
fn is_optional(field: &Field) -> bool {
    let parts = [
        "InstanceId",
        "Regex",
        "Assignor",
        "Tasks",
        "TaskOffsets",
        "TaskEndOffsets",
        "Copartition",
        "Assignments",
        "Repartition",
    ];
    field.name == "TopicPartitions" && field.nullable.is_some()
        || parts.iter().any(|part| field.name.contains(part))
}

/// Returns a plausible number for the field `name`, so that the request passes the broker's validation.
fn number(name: &str, distinct: Option<usize>, random: &mut Random) -> i64 {
    let has = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    match distinct {
        _ if has(&["Generation"]) => -1,
        _ if has(&["LeaderEpoch", "ReplicaId"]) => *random.choose(&[-1, -1, 0]),
        _ if has(&["Epoch", "ProducerId", "Wait"]) => 0,
        _ if has(&["Timeout", "Bytes", "Records"]) => 60_000,
        // The types of config resources: topic, broker, client metrics and group.
        _ if has(&["ResourceType"]) => *random.choose(&[2, 2, 4, 16, 32]),
        _ if has(&["Pattern", "Permission"]) || name == "Operation" => 3,
        _ if has(&["Broker", "Replica", "NumPartitions", "Acks", "Mechanism"]) => 1,
        _ if name == "Iterations" => 4096,
        Some(index) if has(&["Partition", "Index", "Offset"]) => index as i64,
        _ => *random.choose(&[0, 0, 1]),
    }
}

/// Returns a plausible string for the field `name`, which is mostly the name of something in the fixture.
///
/// The fixture has one group of each type, named after the type, and the first is the classic one. `MEMBER`
/// is both a member id and the existing transactional id, and `/data` is the log directory. Of the config
/// names, `retention.ms` is valid for a topic, and `metrics` for a subscription to client metrics.
fn text(message: &Message, name: &str, random: &mut Random) -> &'static str {
    let has = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
    let group =
        GROUPS.iter().find(|group| message.name.to_lowercase().contains(**group)).unwrap_or(&GROUPS[0]);
    let needs_no_membership = message.name.contains("OffsetCommit") || message.name.contains("Join");

    match name {
        "GroupId" if needs_no_membership => "new",
        "MemberId" if needs_no_membership => "",
        "Name" if message.name == "CreateTopicsRequest" => "new",
        _ if has(&["Group"]) => {
            if random.one_in(4) {
                "new"
            } else {
                group
            }
        }
        _ if has(&["Member", "Transactional"]) => random.choose::<&str>(&[MEMBER, MEMBER, ""]),
        "ClusterId" => CLUSTER_ID,
        "Path" => "/data",
        "Principal" | "PrincipalFilter" => "User:a",
        "EntityType" => "user",
        "Key" => "producer_byte_rate",
        "Value" => "60000",
        "Name" if message.name.contains("Configs") => random.choose::<&str>(&["retention.ms", "metrics"]),
        _ => TOPIC,
    }
}

/// Returns a batch in any codec. A large one decompresses to hundreds of times its size.
fn batch(is_large: bool, random: &mut Random) -> Vec<u8> {
    let compression = if is_large { *random.choose(&Compression::ALL) } else { Compression::None };
    let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
    let value = vec![0; if is_large { 500_000 } else { 1 }];
    builder.append(Timestamp(1), None, Some(&value), &[]).expect("the record fits");
    builder.build()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_api_exceeds_its_estimate() {
        let mut violations = Vec::new();
        let mut responded = 0;
        let mut sent = 0;
        for (api, message) in REQUESTS.iter() {
            let fields = message.structs.iter().flat_map(|it| &it.fields);
            let arrays = fields.filter(|field| matches!(field.shape, Shape::Array(_))).count();
            for seed in 103..=103 + 2 * arrays as u64 {
                sent += 1;
                match check(*api, message, seed) {
                    Ok(has_response) => responded += usize::from(has_response),
                    Err(violation) => violations.push(violation),
                }
            }
        }
        assert!(violations.is_empty(), "{}", violations.join("\n"));
        assert!(responded > sent * 3 / 4, "only {responded} of {sent} requests got a response");
    }

    #[test]
    fn distinct_entries_of_the_metadata_stay_within_their_estimate() {
        let cases = [
            (ApiKey::AlterClientQuotas, 9_688_547_793_518_428_748),
            (ApiKey::AlterConfigs, 8_612_660_745_684_979_620),
            (ApiKey::AlterUserScramCredentials, 17_000_451_176_701_129_183),
        ];
        for (api, seed) in cases {
            let (_, message) = REQUESTS.iter().find(|(served, _)| *served == api).unwrap();
            assert_eq!(check(api, message, seed), Ok(true));
        }
    }
}
