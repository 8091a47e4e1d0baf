//! Parser of `--name value` pairs.

use std::collections::BTreeMap;
use std::str::FromStr;

/// The options of one run.
pub struct Arguments(BTreeMap<String, String>);

impl Arguments {
    /// Parses `--name value` pairs. Errors: any other word.
    pub fn parse(mut words: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut pairs = BTreeMap::new();
        while let Some(word) = words.next() {
            let name = word.strip_prefix("--").ok_or_else(|| format!("`{word}` is not an option"))?;
            let value = words.next().ok_or_else(|| format!("--{name} has no value"))?;
            pairs.insert(name.to_owned(), value);
        }
        Ok(Self(pairs))
    }

    /// Returns a required option.
    pub fn text(&self, name: &str) -> Result<&str, String> {
        self.0.get(name).map(String::as_str).ok_or_else(|| format!("--{name} is missing"))
    }

    /// Returns a required numeric option.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<T, String> {
        let text = self.text(name)?;
        text.parse().map_err(|_| format!("--{name} {text} is not a valid number"))
    }

    /// Returns the comma-separated values of an option, or none if it is absent.
    pub fn list<T: FromStr>(&self, name: &str) -> Result<Vec<T>, String> {
        let values = self.0.get(name).into_iter().flat_map(|text| text.split(','));
        values.map(|value| value.parse().map_err(|_| format!("--{name} {value} is not valid"))).collect()
    }

    /// Returns the addresses of `--broker`: one node, or all nodes of a cluster in the order of their IDs.
    pub fn brokers(&self) -> Result<Vec<&str>, String> {
        Ok(self.text("broker")?.split(',').collect())
    }

    /// Returns a numeric option, or `default` if it is absent.
    pub fn number_or<T: FromStr>(&self, name: &str, default: T) -> Result<T, String> {
        if self.0.contains_key(name) { self.number(name) } else { Ok(default) }
    }
}
