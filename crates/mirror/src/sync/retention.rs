//! The hold on configs of the source that would make a copy delete more
//! (docs/design/copies.md#held-retention).
//!
//! Such a change may be a mistake, which must not empty both clusters. So it reaches an existing copy only
//! after [`HOLD_TIME`], or when the operator accepts it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_metadata::image::{ConfigMap, ConfigResource};
use ottla_metadata::inventory::StateKind;
use ottla_protocol::time::Monotonic;

use super::limits::keeps_more;
use super::links::Values;
use super::round::Round;

/// Time for which the source must have had the same values before a copy gets them.
const HOLD_TIME: Duration = Duration::from_secs(24 * 3_600);

const POLICY: &str = "cleanup.policy";
const LIMITS: [&str; 2] = ["retention.bytes", "retention.ms"];

/// The held values of each copy, and the time since which the source has had them. A new synchronizer begins
/// the wait again, so no clock that jumps can shorten it.
#[derive(Default)]
pub(super) struct Holds(BTreeMap<Arc<str>, (Values, Monotonic)>);

impl Holds {
    /// Forgets the topics that are no copies of `round`.
    pub fn prune(&mut self, round: &Round<'_>) {
        self.0.retain(|topic, _| round.copies.contains(topic));
    }

    /// Removes the values that must wait from the `wanted` configs of the copy `topic`, and reports them.
    pub fn apply(&mut self, round: &mut Round<'_>, topic: &Arc<str>, wanted: &mut Values) {
        let current = round.image.configs.get_or_empty(&ConfigResource::topic(topic));
        let mut held = stricter_values(&current, wanted);
        held.retain(|key, _| !round.settings.topic_configs.contains_key(key));

        // With `mirror.follow.log.start`, the operator has chosen to follow the source's deletions at once.
        if held.is_empty() || round.options.follows_log_start {
            self.0.remove(topic);
            return;
        }

        if round.options.accepts_retention || self.is_due(topic, &held, round.host.now().mono) {
            return;
        }
        wanted.retain(|key, _| !held.contains_key(key));

        let values: Vec<_> = held.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let text = format!(
            "the source's {} would delete more of {topic}, so the copy keeps its configs for a day: if that is \
             intended, run `ottla mirror accept-retention {} --topic {topic}`",
            values.join(" and "),
            round.options.name
        );
        round.report.verdicts.harmful(StateKind::TopicConfigs, text);
    }

    /// Records that `topic` has the `held` values at the source, and returns `true` if their wait is over.
    fn is_due(&mut self, topic: &Arc<str>, held: &Values, now: Monotonic) -> bool {
        match self.0.get(topic) {
            Some((known, since)) if known == held => now.since(*since) >= HOLD_TIME,
            _ => {
                self.0.insert(Arc::clone(topic), (held.clone(), now));
                false
            }
        }
    }
}

/// Returns those of the `wanted` values with which a copy would delete records that it keeps with `current`.
fn stricter_values(current: &ConfigMap, wanted: &Values) -> Values {
    let mut stricter = Values::new();
    let (Some(old_policy), Some(new_policy)) = (current.get(POLICY), wanted.get(POLICY)) else {
        return stricter;
    };

    let is_added = |mode: &str| new_policy.contains(mode) && !old_policy.contains(mode);
    if is_added("delete") || is_added("compact") {
        stricter.insert(POLICY.to_owned(), new_policy.clone());
    }

    if old_policy.contains("delete") || new_policy.contains("delete") {
        for key in LIMITS {
            if let (Some(old), Some(new)) = (current.get(key), wanted.get(key))
                && keeps_more(old, new)
            {
                stricter.insert(key.to_owned(), new.clone());
            }
        }
    }
    stricter
}

#[cfg(test)]
mod tests {
    use ottla_protocol::collect::CollectTree;

    use super::*;

    /// Parses `POLICY BYTES MS`.
    fn values(text: &str) -> Values {
        let keys = [POLICY, LIMITS[0], LIMITS[1]].map(str::to_owned);
        keys.into_iter().zip(text.split(' ').map(str::to_owned)).collect_map()
    }

    #[test]
    fn only_values_that_delete_more_are_held() {
        for (old, new, expected) in [
            ("delete -1 100", "delete -1 100", ""),
            ("delete 5 100", "delete -1 200", ""),
            ("delete -1 100", "delete -1 99", "retention.ms"),
            ("delete -1 100", "delete 5 -1", "retention.bytes"),
            ("delete -1 100", "compact -1 100", "cleanup.policy"),
            ("compact -1 100", "delete -1 1", "cleanup.policy retention.ms"),
            ("compact -1 100", "compact -1 1", ""),
            ("compact,delete -1 100", "compact -1 100", ""),
        ] {
            let mut current = ConfigMap::default();
            for (key, value) in values(old) {
                current.insert(key.into(), value.into());
            }

            let keys: Vec<_> = stricter_values(&current, &values(new)).into_keys().collect();
            assert_eq!(keys.join(" "), expected, "{old} => {new}");
        }
    }

    #[test]
    fn hold_ends_after_a_day_with_the_same_values() {
        let mut holds = Holds::default();
        let mut is_due = |text: &str, hours: u64| {
            let now = Monotonic::default() + Duration::from_secs(hours * 3_600);
            holds.is_due(&"orders".into(), &values(text), now)
        };

        assert!(!is_due("delete -1 100", 0));
        assert!(!is_due("delete -1 1", 23));
        assert!(!is_due("delete -1 1", 46));
        assert!(is_due("delete -1 1", 47));
    }
}
