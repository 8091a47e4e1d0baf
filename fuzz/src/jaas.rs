//! Fuzz target for the parser of JAAS entries and files.

use ottla_protocol::fuzzing::{Random, Target};
use ottla_security::jaas;

pub const TARGET: Target =
    Target { name: "jaas", run, seed, memory_max: |size| (1 << 20) + 256 * size as u64 };

const OPTIONS: [&str; 6] = [
    "username=admin",
    r#"password="a\"b\\c\101\n""#,
    "'user_é' = '//'",
    r#"keyTab="${dir}${/}kafka.keytab""#,
    "/* comment */",
    "// comment\n",
];

fn run(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    let file = jaas::parse_file(&text, &jaas::jvm_properties("-Ddir=/etc"));
    jaas::parse_entry(&text).is_ok() || file.is_ok()
}

fn seed(random: &mut Random) -> Vec<u8> {
    let options: Vec<_> = (0..random.below(8)).map(|_| OPTIONS[random.below(OPTIONS.len())]).collect();
    let entry = format!("{} required {};", jaas::PLAIN_MODULE, options.join(" "));
    let file = format!("KafkaServer {{ {entry} {entry} }};\nclient.KafkaServer {{ {entry} }};");
    if random.one_in(2) { entry } else { file }.into_bytes()
}
