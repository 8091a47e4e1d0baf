//! The definition of a config key: type, default, validator, update mode and status.
//!
//! Source: Kafka `ConfigDef`.

/// Type of a config value (Kafka `ConfigDef.Type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigType {
    /// `true` or `false`, case-insensitive.
    Boolean,
    /// Any string. Surrounding whitespace is trimmed.
    String,
    /// 32-bit integer.
    Int,
    /// 16-bit integer.
    Short,
    /// 64-bit integer.
    Long,
    /// Floating-point number.
    Double,
    /// Comma-separated items, each trimmed. An empty string is the empty list.
    List,
    /// Name of a Java class.
    Class,
    /// A secret, which is never displayed or returned to clients.
    Password,
}

impl ConfigType {
    /// Returns the id used in DescribeConfigs responses (`DescribeConfigsResponse.ConfigType`).
    #[must_use]
    pub const fn wire_id(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::String => 2,
            Self::Int => 3,
            Self::Short => 4,
            Self::Long => 5,
            Self::Double => 6,
            Self::List => 7,
            Self::Class => 8,
            Self::Password => 9,
        }
    }

    /// Returns Kafka's name for the type, as used in error messages and documentation.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Boolean => "BOOLEAN",
            Self::String => "STRING",
            Self::Int => "INT",
            Self::Short => "SHORT",
            Self::Long => "LONG",
            Self::Double => "DOUBLE",
            Self::List => "LIST",
            Self::Class => "CLASS",
            Self::Password => "PASSWORD",
        }
    }
}

/// The default value of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultValue {
    /// The key must be set.
    Required,
    /// The default is null.
    Null,
    /// This value, formatted as Kafka formats it.
    Text(&'static str),
}

/// Whether an empty list is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EmptyList {
    /// An empty list is valid.
    AllowEmpty,
    /// The list must have at least one item.
    NotEmpty,
}

/// A constraint on the values of a key, in addition to its type.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Validator {
    /// Any value.
    Any,
    /// A number greater than or equal to this one.
    AtLeast(f64),
    /// A number in this inclusive range.
    Between(f64, f64),
    /// A number in the inclusive range of the first two, or equal to the third.
    BetweenOr(f64, f64, f64),
    /// One of these strings.
    OneOf(&'static [&'static str]),
    /// One of these strings, case-insensitive.
    OneOfAnyCase(&'static [&'static str]),
    /// A list without empty items. If allowed values are given, every item must be one of them.
    ListOf(EmptyList, &'static [&'static str]),
    /// A non-empty string.
    NotEmptyText,
    /// `*`, or items of the form `partition:broker`.
    ThrottledReplicas,
    /// A list of numbers and ranges, such as `0,4-7`.
    Numbers,
    /// Items of the form `id@host:port`.
    QuorumVoters,
    /// `latest`, `earliest` or `by_duration:` and an ISO-8601 duration.
    OffsetReset,
}

/// The scope in which a key can be updated dynamically.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateMode {
    /// Not dynamic: the key can only be set in the static config.
    ReadOnly,
    /// Can be updated for one broker.
    PerBroker,
    /// Can be updated for one broker or as a cluster-wide default.
    ClusterWide,
    /// Can be updated on the topic, group or subscription that it belongs to.
    OnResource,
}

impl UpdateMode {
    /// Returns the name used in the documentation.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ReadOnly => "read-only",
            Self::PerBroker => "per-broker",
            Self::ClusterWide => "cluster-wide",
            Self::OnResource => "dynamic",
        }
    }
}

/// The level of support that Ottla has for a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The key takes effect.
    Implemented,
    /// The key is accepted and stored, but has no effect yet. The string names the missing feature.
    NotYet(&'static str),
    /// The key is accepted and stored, but will never have an effect. The string gives the reason.
    NotApplicable(&'static str),
    /// Only the default is accepted, because ignoring another value would remove protection or durability
    /// that the operator relies on. The text gives the reason.
    Rejected(&'static str),
}

/// The definition of one config key: a row of the config table.
#[derive(Clone, Debug, PartialEq)]
pub struct ConfigDef {
    /// The key.
    pub name: &'static str,
    /// Type of its values.
    pub value_type: ConfigType,
    /// The value that applies if the key is not set.
    pub default: DefaultValue,
    /// The constraint on its values.
    pub validator: Validator,
    /// The scope in which it can be updated dynamically.
    pub update_mode: UpdateMode,
    /// Whether the key is omitted from the documentation and, unless it is set, from DescribeConfigs.
    pub internal: bool,
    /// The description for DescribeConfigs and the reference documentation.
    pub doc: &'static str,
    /// The level of support in Ottla.
    pub status: Status,
}

impl ConfigDef {
    /// Returns `true` if values of this key must be hidden.
    #[must_use]
    pub fn is_sensitive(&self) -> bool {
        self.value_type == ConfigType::Password
    }

    /// Returns the default as a string, or `None` if there is none.
    #[must_use]
    pub fn default_text(&self) -> Option<&'static str> {
        match self.default {
            DefaultValue::Text(text) => Some(text),
            DefaultValue::Required | DefaultValue::Null => None,
        }
    }
}
