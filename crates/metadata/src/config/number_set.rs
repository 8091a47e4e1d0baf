//! The value of a config that lists partition indexes or broker ids.

use std::fmt;
use std::ops::RangeInclusive;

/// A set of numbers, written `0,4-7`. Its ranges are sorted, and neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NumberSet(Vec<RangeInclusive<i32>>);

impl NumberSet {
    /// Parses the items of a list. Invalid ones are ignored.
    pub fn parse(items: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        Self::default().with(items.into_iter().filter_map(|item| Self::range(item.as_ref())))
    }

    /// Parses one item, such as `4` or `4-7`.
    pub(super) fn range(item: &str) -> Option<RangeInclusive<i32>> {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        Some(first.trim().parse().ok()?..=last.trim().parse().ok()?).filter(|range| !range.is_empty())
    }

    /// Returns `true` if the set has no number.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `true` if the set has `number`. O(log n).
    #[must_use]
    pub fn contains(&self, number: i32) -> bool {
        let index = self.0.partition_point(|range| *range.end() < number);
        self.0.get(index).is_some_and(|range| range.contains(&number))
    }

    /// Returns the union with `ranges`.
    #[must_use]
    pub fn with(mut self, ranges: impl IntoIterator<Item = RangeInclusive<i32>>) -> Self {
        self.0.extend(ranges);
        self.0.sort_by_key(|range| *range.start());

        // Merge each range into its predecessor if they overlap or touch: `3-5` and `6-7` become `3-7`.
        self.0.dedup_by(|next, merged| {
            let touches = *next.start() <= merged.end().saturating_add(1);
            if touches {
                *merged = *merged.start()..=*merged.end().max(next.end());
            }
            touches
        });
        self
    }

    /// Returns the set without `number`.
    #[must_use]
    pub fn without(self, number: i32) -> Self {
        let parts = self.0.into_iter().flat_map(|range| {
            let (first, last) = range.into_inner();
            [first..=last.min(number.saturating_sub(1)), first.max(number.saturating_add(1))..=last]
        });
        Self(parts.filter(|range| !range.is_empty()).collect())
    }
}

impl fmt::Display for NumberSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, range) in self.0.iter().enumerate() {
            write!(f, "{}{}", if index == 0 { "" } else { "," }, range.start())?;
            if range.end() > range.start() {
                write!(f, "-{}", range.end())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_merged_and_split() {
        let set = NumberSet::parse(["7", "0", "3-5", "4-6", "x", "9-8", "-1"]);
        assert_eq!(set.to_string(), "0,3-7");
        assert_eq!((0..9).filter(|it| set.contains(*it)).collect::<Vec<_>>(), [0, 3, 4, 5, 6, 7]);
        assert_eq!(set.without(0).without(4).with([8..=8]).to_string(), "3,5-8");
    }
}
