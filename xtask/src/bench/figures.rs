//! Named measurements of one round, and their medians.

use std::collections::BTreeMap;
use std::fmt;
use std::num::ParseFloatError;
use std::str::FromStr;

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

/// A figure of several rounds.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Median {
    /// The median, or NaN if the figure was not measured.
    pub value: f64,
    /// Half of the difference between the highest and the lowest round, in percent of the median. NaN if
    /// there is only one round.
    pub spread: f64,
}

impl Median {
    /// Summarizes the values of all rounds.
    pub fn of(values: &[f64]) -> Self {
        let [low, high] = [f64::min, f64::max].map(|pick| values.iter().copied().fold(f64::NAN, pick));
        let value = median(values);
        Self {
            value,
            spread: if values.len() > 1 { (high - low) / 2.0 / value.abs() * 100.0 } else { f64::NAN },
        }
    }

    /// Returns `true` if the difference between two figures is no larger than their spreads.
    pub fn overlaps(self, other: Self) -> bool {
        (self.value - other.value).abs() <= (self.value * self.spread + other.value * other.spread) / 100.0
    }
}

impl From<f64> for Median {
    fn from(value: f64) -> Self {
        Self { value, spread: f64::NAN }
    }
}

/// The form is `104 ±3%`, or only the median.
impl fmt::Display for Median {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&short(self.value))?;
        if self.spread.is_finite() { write!(formatter, " ±{:.0}%", self.spread) } else { Ok(()) }
    }
}

impl FromStr for Median {
    type Err = ParseFloatError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (value, spread) = text.trim_end_matches('%').split_once(" ±").unwrap_or((text, "NaN"));
        Ok(Self { value: value.parse()?, spread: spread.parse()? })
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
    fn spread_is_half_of_the_range_and_survives_formatting() {
        let median = Median::of(&[110.0, 100.0, 70.0]);
        assert_eq!((median.to_string().as_str(), "100 ±20%".parse()), ("100 ±20%", Ok(median)));
        assert_eq!(
            [&[1.0][..], &[], &[0.0, 0.0]].map(|it| Median::of(it).to_string()),
            ["1.00", "–", "0.000"]
        );
        assert_eq!([125.0, 130.0].map(|value| median.overlaps(Median { value, spread: 4.0 })), [true, false]);
    }
}
