//! Other spellings of commands and options: those of Kafka's tools and of `rpk`, and short forms.
//!
//! A spelling applies to every command that does not define it, but has its replacement. The spellings are
//! kept out of the definitions of the commands, so that the help shows one way to write everything.

/// Spellings of commands, each with its replacements in order of preference. A plural also stands for its
/// singular.
pub const COMMANDS: &[(&str, &[&str])] = &[
    ("add", &["create"]),
    ("alter-config", &["alter"]),
    ("consumer-group", &["group"]),
    ("context", &["profile"]),
    ("create", &["add"]),
    ("delete", &["remove"]),
    ("describe", &["show", "status"]),
    ("health", &["status"]),
    ("info", &["describe", "show", "status"]),
    ("leader-election", &["elect-leaders"]),
    ("ls", &["list"]),
    ("remove", &["delete"]),
    ("reset-offsets", &["reset"]),
    ("rm", &["delete", "remove"]),
    ("seek", &["reset"]),
    ("share-group", &["group"]),
    ("show", &["describe"]),
    ("transaction", &["txn"]),
    ("trim-prefix", &["delete-records"]),
];

/// Top-level commands that may also follow `topic`.
pub const TOPIC_COMMANDS: &[&str] = &["consume", "produce"];

/// The replacement of an option.
#[derive(Clone, Copy, Debug)]
pub enum Replacement {
    /// The option with this name, and the same value if it takes one.
    Option(&'static str),
    /// The option with this name and this value.
    Fixed(&'static str, &'static str),
    /// The option with this name. The value is a number of milliseconds.
    Milliseconds(&'static str),
    /// An option without a value, which the given value selects from these pairs. For example, with the pair
    /// `("start", "to-earliest")`, `--to start` becomes `--to-earliest`.
    Choice(&'static [(&'static str, &'static str)]),
    /// The positional argument whose value name starts with this one.
    Positional(&'static str),
    /// Nothing, because this subcommand behaves like that by default.
    DefaultOf(&'static str),
}

/// Spellings of long options. The first replacement that a command has is used.
pub const OPTIONS: &[(&str, Replacement)] = &[
    ("add-config", Replacement::Option("set")),
    ("all-groups", Replacement::DefaultOf("describe")),
    ("broker", Replacement::Positional("ID")),
    ("broker", Replacement::Positional("NODE")),
    ("compression-codec", Replacement::Option("compression")),
    ("config", Replacement::Option("set")),
    ("delete-config", Replacement::Option("delete")),
    ("exclude-internal", Replacement::DefaultOf("list")),
    ("from-beginning", Replacement::Fixed("from", "beginning")),
    ("group", Replacement::Positional("GROUP")),
    ("linger-ms", Replacement::Milliseconds("linger")),
    ("max-messages", Replacement::Option("count")),
    ("members", Replacement::DefaultOf("describe")),
    ("num", Replacement::Option("count")),
    ("offset", Replacement::Option("from")),
    ("offset", Replacement::Option("before-offset")),
    ("offsets", Replacement::DefaultOf("describe")),
    ("override", Replacement::Option("set")),
    ("partitions", Replacement::Option("partition")),
    ("replicas", Replacement::Option("replication-factor")),
    ("request-required-acks", Replacement::Option("acks")),
    ("state", Replacement::DefaultOf("describe")),
    ("timeout", Replacement::Option("wait")),
    // Kafka's console consumer exits after this time without a record.
    ("timeout-ms", Replacement::Milliseconds("idle-timeout")),
    ("timeout-ms", Replacement::Milliseconds("timeout")),
    ("to", Replacement::Choice(&[("start", "to-earliest"), ("end", "to-latest")])),
    ("topic", Replacement::Positional("TOPIC")),
    ("topic-config", Replacement::Option("config")),
    ("topics", Replacement::Option("topic")),
    ("transactional-id", Replacement::Positional("ID")),
    ("user", Replacement::Positional("USER")),
    ("verbose", Replacement::DefaultOf("describe")),
];
