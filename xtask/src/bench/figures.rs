//! Named measurements of one round, and their medians.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::Context;

use super::report::short;

/// Measurements by name. The name includes the unit, as in `p99_ms`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Figures(BTreeMap<String, f64>);

impl Figures {
    /// Parses a JSON object of numbers. Errors: the text is anything else.
    pub fn parse(json: &str) -> anyhow::Result<Self> {
        serde_json::from_str(json).map(Self).with_context(|| format!("expected figures, but got `{json}`"))
    }

    /// Returns the median of each figure of the first round, over all rounds.
    pub fn medians(rounds: &[Self]) -> Self {
        let names = rounds.iter().take(1).flat_map(|round| round.0.keys());
        let of = |name| median(&rounds.iter().map(|round| round.get(name)).collect::<Vec<_>>());
        Self(names.map(|name| (name.clone(), of(name))).collect())
    }

    /// Returns a figure, or NaN if it was not measured. A report shows NaN as a dash.
    pub fn get(&self, name: &str) -> f64 {
        self.0.get(name).copied().unwrap_or(f64::NAN)
    }

    /// Adds or replaces a figure.
    pub fn with(mut self, name: &str, value: f64) -> Self {
        self.0.insert(name.to_owned(), value);
        self
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs: Vec<_> = self.0.iter().map(|(name, value)| format!("{name}={}", short(*value))).collect();
        formatter.write_str(&pairs.join(" "))
    }
}

/// Returns the middle value, the mean of the two middle values, or NaN if there are none.
pub fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        count if count % 2 == 1 => sorted[count / 2],
        count => f64::midpoint(sorted[count / 2 - 1], sorted[count / 2]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_is_middle_value() {
        assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), 2.5);
    }

    #[test]
    fn each_figure_has_its_own_median() {
        let parse = |json| Figures::parse(json).unwrap();
        let rounds = [r#"{"a":1,"b":30}"#, r#"{"a":2,"b":10}"#, r#"{"a":9,"b":20.5}"#].map(parse);
        assert_eq!(Figures::medians(&rounds), parse(r#"{"a":2,"b":20.5}"#));
    }
}
