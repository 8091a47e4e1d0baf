//! The place of all tables, and the conversion between the URLs in a table and the keys of its store.

use anyhow::bail;

/// The place of a broker's tables. Only the operator chooses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warehouse {
    /// The URL below which the tables are, without a final slash, such as `s3://lake/kafka`.
    pub location: String,
    /// The namespace of all tables. It consists of ASCII letters, digits, `_` and `-`.
    pub namespace: String,
    /// The catalog, or `None` if each table's directory has its current version.
    pub catalog: Option<RestCatalog>,
}

/// The settings of a REST catalog that are not a part of its transport.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestCatalog {
    /// The name of the warehouse in the catalog, if it needs one.
    pub warehouse_name: Option<String>,
}

impl Warehouse {
    /// Returns the key of the directory in which a new table is created, without a final slash.
    pub(crate) fn table_key(&self, topic: &str) -> String {
        format!("{}/{topic}", self.namespace)
    }

    pub(crate) fn url_of(&self, key: &str) -> String {
        format!("{}/{key}", self.location)
    }

    /// Errors: the URL is not below the warehouse. The node must not use its credentials for it.
    pub(crate) fn key_of(&self, url: &str) -> anyhow::Result<String> {
        let root = normalized(&self.location) + "/";
        let normalized = normalized(url);

        let is_plain = |key: &&str| key.split('/').all(|part| !matches!(part, "" | "." | ".."));
        match normalized.strip_prefix(&root).filter(is_plain) {
            Some(key) => Ok(key.to_owned()),
            None => bail!(
                "the table names {url:.500}, which is outside the warehouse {}: a table cannot be moved, so \
                 ottla.iceberg.warehouse.url must contain its location",
                self.location
            ),
        }
    }
}

/// Gives the spellings of one location the same text. For example, Hadoop writes `file:///a` as `file:/a`.
fn normalized(url: &str) -> String {
    let (scheme, rest) =
        if url.starts_with('/') { ("file", url) } else { url.split_once(':').unwrap_or(("", url)) };
    let scheme = match scheme {
        "s3a" | "s3n" => "s3",
        "abfs" => "abfss",
        scheme => scheme,
    };
    format!("{scheme}:{}", rest.trim_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_url_below_the_warehouse_has_a_key() {
        for (location, url, expected) in [
            ("file:///w", "file:/w/ottla/t/", Some("ottla/t")),
            ("file:///w", "/w/ottla/t", Some("ottla/t")),
            ("s3://b/w", "s3a://b/w/t", Some("t")),
            ("file:///w", "file:///w", None),
            ("file:///w", "file:///w2/t", None),
            ("file:///w", "file:///w/../etc", None),
            ("s3://b/w", "gs://b/w/t", None),
        ] {
            let warehouse =
                Warehouse { location: location.to_owned(), namespace: String::new(), catalog: None };
            assert_eq!(warehouse.key_of(url).ok().as_deref(), expected, "{url}");
        }
    }
}
