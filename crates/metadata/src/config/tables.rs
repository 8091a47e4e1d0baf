//! The topic configs with which a broker copies a topic to an Iceberg table (docs/design/copies.md#tables).

use std::collections::BTreeMap;
use std::fmt;

use super::ConfigValue;
use super::queues::DELAY_TARGET;
use super::section::FromValue;
use super::validate::Configs;
use crate::topic_name;

/// The topic config that starts a table, and selects its [`TableMode`].
pub const MODE: &str = "ottla.iceberg.mode";
/// The topic config with the time between two commits.
pub const COMMIT_INTERVAL_MS: &str = "ottla.iceberg.commit.interval.ms";
/// The topic config with the number of snapshots that a table keeps.
pub const SNAPSHOT_COUNT: &str = "ottla.iceberg.snapshot.count";
/// The topic config that makes the table of a mirror's topic wait for a schema that the registry lacks.
pub const AWAIT_SCHEMAS: &str = "ottla.iceberg.await.schemas";
/// The topic config with which a stopped table continues. Its value is a [`Resume`].
pub const RESUME: &str = "ottla.iceberg.resume";
/// The topic config in which the nodes keep what the table itself cannot tell. Its value is a [`TableMemo`].
pub const MEMO: &str = "ottla.iceberg.memo";
/// The broker config with the location of all tables.
pub const WAREHOUSE_URL: &str = "ottla.iceberg.warehouse.url";
/// The broker config with the memory of all tables.
pub const MEMORY_MAX_BYTES: &str = "ottla.iceberg.memory.max.bytes";
/// The client id with which a node reads the topics of its tables, and of their users' quotas.
pub const TABLE_CLIENT_ID: &str = "ottla-table";

/// The way in which the values of a topic become columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableMode {
    /// The topic has no table, or its table gets no more rows.
    Off,
    /// A value that names a registered schema becomes that schema's columns. Any other stays bytes.
    Schema,
    /// The key, the value and the headers become text. The value must be JSON.
    Json,
    /// Nothing is decoded.
    Bytes,
}

impl TableMode {
    /// The values of [`MODE`], in the order of the variants.
    pub const NAMES: [&str; 4] = ["off", "schema", "json", "bytes"];

    /// Returns the value of [`MODE`].
    #[must_use]
    pub const fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    /// Parses a value of [`MODE`]. An unknown one starts no table.
    #[must_use]
    pub fn from_name(name: &str) -> Self {
        let modes = [Self::Schema, Self::Json, Self::Bytes];
        modes.into_iter().find(|mode| mode.name() == name.trim()).unwrap_or(Self::Off)
    }
}

impl FromValue for TableMode {
    fn from_value(value: ConfigValue) -> Option<Self> {
        Some(Self::from_name(&String::from_value(value)?))
    }
}

/// A reason why a table cannot continue without missing or repeating rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StopCause {
    /// The topic has deleted records that the table does not have.
    Gap,
    /// The table has rows of records that the topic has lost.
    Truncated,
    /// The table was written from another topic of this name, which was deleted or is in another cluster.
    OtherTopic,
    /// Another engine has rolled the table back behind its last commit.
    RolledBack,
    /// The topic has had a table, which the warehouse or the catalog no longer has.
    Missing,
}

impl StopCause {
    /// All causes.
    pub const ALL: [Self; 5] =
        [Self::Gap, Self::Truncated, Self::OtherTopic, Self::RolledBack, Self::Missing];

    /// Returns the name in [`RESUME`] and in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Gap => "gap",
            Self::Truncated => "truncated",
            Self::OtherTopic => "other-topic",
            Self::RolledBack => "rolled-back",
            Self::Missing => "missing",
        }
    }
}

/// The way in which a stopped table continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResumeChoice {
    /// Reads every record that the table may lack, even if an offset then has two rows.
    Reread,
    /// Continues at the table's offsets, or as near to them as the log allows, even if records are missed.
    Skip,
}

impl ResumeChoice {
    const fn name(self) -> &'static str {
        match self {
            Self::Reread => "reread",
            Self::Skip => "skip",
        }
    }
}

/// An operator's decisions about a stopped table, written `COMMIT_ID CAUSE=CHOICE ...`.
///
/// They apply only while `commit_id` is the table's last commit. So a decision is used once, although its
/// config stays.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resume {
    commit_id: i64,
    choices: BTreeMap<StopCause, ResumeChoice>,
}

impl Resume {
    /// Parses a value of [`RESUME`]. Returns `None` if it is malformed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let commit_id = words.next()?.parse().ok()?;

        let mut choices = BTreeMap::new();
        for word in words {
            let (cause, choice) = word.split_once('=')?;
            let cause = StopCause::ALL.into_iter().find(|known| known.name() == cause)?;
            let choice = [ResumeChoice::Reread, ResumeChoice::Skip]
                .into_iter()
                .find(|known| known.name() == choice)?;
            choices.insert(cause, choice);
        }
        Some(Self { commit_id, choices })
    }

    /// Returns the decision about `cause` for a table whose last commit is `commit_id`.
    #[must_use]
    pub fn choice(&self, commit_id: i64, cause: StopCause) -> Option<ResumeChoice> {
        if self.commit_id != commit_id {
            return None;
        }
        self.choices.get(&cause).copied()
    }

    /// Returns these decisions with one more. Those about another commit are dropped.
    #[must_use]
    pub fn with(&self, commit_id: i64, cause: StopCause, choice: ResumeChoice) -> Self {
        let mut choices = if self.commit_id == commit_id { self.choices.clone() } else { BTreeMap::new() };
        choices.insert(cause, choice);
        Self { commit_id, choices }
    }
}

impl fmt::Display for Resume {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.commit_id)?;
        for (cause, choice) in &self.choices {
            write!(formatter, " {}={}", cause.name(), choice.name())?;
        }
        Ok(())
    }
}

impl FromValue for Resume {
    fn from_value(value: ConfigValue) -> Option<Self> {
        Some(Self::parse(&String::from_value(value)?).unwrap_or_default())
    }
}

/// The facts about a topic's table that its cluster remembers, written
/// `TABLE_ID MODE [TRUNCATED_AT] [epochs=EPOCH_COUNT]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableMemo {
    /// Identifies the table, so that its loss is noticed, and it is not silently created again.
    pub table_id: i64,
    /// The last mode in which it was written, with which `ottla table start` continues it.
    pub mode: TableMode,
    /// The id of the table's commit at which the log was found truncated. Compaction and retention can remove
    /// the evidence of that.
    pub truncated_at: Option<i64>,
    /// Number of leader epochs, over all partitions, that the table has reached in this cluster's logs. A
    /// table with more was written after the backup from which the cluster has started. An earlier release
    /// stored none.
    pub epoch_count: Option<u64>,
}

/// The start of the word with [`TableMemo::epoch_count`].
const EPOCHS_PREFIX: &str = "epochs=";

impl TableMemo {
    /// Parses a value of [`MEMO`]. Returns `None` if it is empty or malformed.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let table_id = words.next()?.parse().ok()?;
        let mode = TableMode::from_name(words.next()?);

        let truncated_at = words.clone().next().and_then(|id| id.parse().ok());
        let epoch_count = words.find_map(|word| word.strip_prefix(EPOCHS_PREFIX)?.parse().ok());
        Some(Self { table_id, mode, truncated_at, epoch_count })
    }
}

impl fmt::Display for TableMemo {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.table_id, self.mode.name())?;
        if let Some(commit_id) = self.truncated_at {
            write!(formatter, " {commit_id}")?;
        }
        if let Some(count) = self.epoch_count {
            write!(formatter, " {EPOCHS_PREFIX}{count}")?;
        }
        Ok(())
    }
}

/// Checks the complete proposed configs of the topic `name`. Errors: the conflict, with its remedy.
pub(crate) fn check_topic(name: &str, configs: &Configs) -> Result<(), String> {
    let value = |key: &str| configs.get(key).map(|value| value.trim()).filter(|value| !value.is_empty());

    if value(RESUME).is_some_and(|resume| Resume::parse(resume).is_none()) {
        return Err(format!("{RESUME} is malformed: set it with `ottla table resume {name}`."));
    }
    if value(MODE).map_or(TableMode::Off, TableMode::from_name) == TableMode::Off {
        return Ok(());
    }

    // The nodes show each user only a part of some of these topics.
    if name.starts_with("__") || name == topic_name::SCHEMAS {
        return Err(format!("The internal topic {name} cannot have a table ({MODE})."));
    }
    if value(DELAY_TARGET).is_some() {
        return Err(format!(
            "A delay topic ({DELAY_TARGET}) cannot have a table ({MODE}), because it deletes the records that it \
             has released: start the table on its target."
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memo_keeps_each_of_its_optional_parts() {
        for text in ["7 json", "7 json 9", "7 json epochs=3", "7 json 9 epochs=3"] {
            assert_eq!(TableMemo::parse(text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn decision_applies_only_to_its_commit_and_its_cause() {
        let resume = Resume::default().with(7, StopCause::Gap, ResumeChoice::Skip);
        let resume = resume.with(7, StopCause::Truncated, ResumeChoice::Reread);
        assert_eq!(resume.to_string(), "7 gap=skip truncated=reread");
        assert_eq!(Resume::parse(&resume.to_string()).as_ref(), Some(&resume));

        assert_eq!(resume.choice(7, StopCause::Gap), Some(ResumeChoice::Skip));
        assert_eq!(resume.choice(7, StopCause::RolledBack), None);
        assert_eq!(resume.choice(8, StopCause::Gap), None);
        assert_eq!(
            resume.with(8, StopCause::RolledBack, ResumeChoice::Skip).to_string(),
            "8 rolled-back=skip"
        );
    }
}
