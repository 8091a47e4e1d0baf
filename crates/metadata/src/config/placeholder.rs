//! Config provider placeholders: `${provider:key}` and `${provider:path:key}`.
//!
//! Source: KIP-297, KIP-421; Kafka `ConfigTransformer`.

use std::ops::Range;

/// A reference to a value that a config provider supplies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placeholder<'a> {
    /// Position in the config value in bytes, including `${` and `}`.
    pub range: Range<usize>,
    /// Alias of the provider in `config.providers`.
    pub provider: &'a str,
    /// File or directory to read; empty if the placeholder has none.
    pub path: &'a str,
    /// Name of the variable, property or file.
    pub key: &'a str,
}

/// Returns the placeholders in a config value, from left to right. `${name}` without a colon is plain text.
pub fn placeholders(value: &str) -> impl Iterator<Item = Placeholder<'_>> {
    let mut position = 0;
    std::iter::from_fn(move || {
        loop {
            let start = position + value[position..].find("${")?;
            let close = start + value[start..].find('}')?;
            position = close + 1;
            if let Some((provider, rest)) = value[start + 2..close].split_once(':') {
                let (path, key) = rest.split_once(':').unwrap_or(("", rest));
                return Some(Placeholder { range: start..position, provider, path, key });
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_split_into_provider_path_and_key() {
        let found: Vec<_> = placeholders("a${env:A},${plain}${file:/x:b:c}${open:").collect();
        assert_eq!(
            found,
            [
                Placeholder { range: 1..9, provider: "env", path: "", key: "A" },
                Placeholder { range: 18..32, provider: "file", path: "/x", key: "b:c" },
            ]
        );
    }
}
