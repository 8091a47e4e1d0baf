//! Fuzz targets for the parsers of JAAS entries and files, and of Kerberos name rules.

use ottla_protocol::fuzzing::{Random, Target};
use ottla_security::jaas;
use ottla_security::kerberos::ShortNameRules;

pub const TARGET: Target =
    Target { name: "jaas", run, seed, memory_max: |size| (1 << 20) + 256 * size as u64 };

/// Its memory bound is that of the regular expressions, each of which may compile to 1 MiB.
pub const KERBEROS_TARGET: Target = Target {
    name: "kerberos-rules",
    run: |input| {
        // Mutations can repeat a rule thousands of times, and each copy would be compiled.
        let input = &input[..input.len().min(1024)];
        let rules = ShortNameRules::parse(&String::from_utf8_lossy(input), Some("A.COM"));
        rules.is_ok_and(|rules| ["é@A.COM", "app/host@B.COM"].map(|name| rules.apply(name)) != [None, None])
    },
    seed: |random| {
        let rule = [r"RULE:[2:$1@$0](.*@B\.COM)s/@(.)[A-Z.]*/-$1/g/L", "RULE:[1:x$1]s/x//U"][random.below(2)];
        format!("{rule},DEFAULT").into_bytes()
    },
    memory_max: |_| 64 << 20,
};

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
    let file = jaas::parse_file(&text, &ottla_security::jvm::parse("JAVA_TOOL_OPTIONS", "-Ddir=/etc"));
    jaas::parse_entry(&text).is_ok() || file.is_ok()
}

fn seed(random: &mut Random) -> Vec<u8> {
    let options: Vec<_> = (0..random.below(8)).map(|_| OPTIONS[random.below(OPTIONS.len())]).collect();
    let entry = format!("{} required {};", jaas::PLAIN_MODULE, options.join(" "));
    let file = format!("KafkaServer {{ {entry} {entry} }};\nclient.KafkaServer {{ {entry} }};");
    if random.one_in(2) { entry } else { file }.into_bytes()
}
