//! Resolves `${provider:path:key}` placeholders in the static configuration with Kafka's three built-in
//! providers.
//!
//! Kafka keeps a placeholder that it cannot resolve as the literal value; Ottla reports an error. Resolved
//! values may be secrets, so errors contain only the placeholder.
//!
//! Source: KIP-421, KIP-632, KIP-887, KIP-993.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use ottla_metadata::config::{Placeholder, StaticConfig, parse_properties, placeholders};
use ottla_security::text_file;
use regex::bytes::Regex;

use super::review::Rejected;

const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// Replaces every placeholder with its value. `environment` looks up an environment variable.
///
/// Returns the misconfigured providers, and the keys whose placeholders cannot be resolved to a valid value.
pub(super) fn resolve(
    config: &mut StaticConfig,
    environment: impl Fn(&str) -> Option<String>,
) -> Vec<Rejected> {
    let mut providers = BTreeMap::new();
    let mut rejected = Vec::new();

    let aliases = config.get(PROVIDERS).unwrap_or_default().split(',').map(str::trim);
    for alias in aliases.filter(|alias| !alias.is_empty()) {
        let provider = Provider::new(config, alias).with_context(|| format!("config provider {alias}"));
        let provider = match provider {
            Ok(provider) => Some(provider),
            Err(error) => {
                rejected.push(Rejected { key: format!("{PROVIDERS}.{alias}.class"), error });
                None
            }
        };
        providers.insert(alias.to_owned(), provider);
    }

    for (key, text) in config.clone().iter().filter(|(_, text)| placeholders(text).next().is_some()) {
        match resolve_value(key, text, &providers, &environment) {
            Ok(value) => config.set(key, value),
            Err(error) => rejected.push(Rejected { key: key.to_owned(), error }),
        }
    }

    rejected
}

/// Returns `text` with its placeholders replaced. A misconfigured provider is `None`.
fn resolve_value(
    key: &str,
    text: &str,
    providers: &BTreeMap<String, Option<Provider>>,
    environment: impl Fn(&str) -> Option<String>,
) -> anyhow::Result<String> {
    ensure!(!key.starts_with(PROVIDERS), "{key} cannot contain a placeholder");

    let mut value = String::new();
    let mut position = 0;
    for placeholder in placeholders(text) {
        let resolved = match providers.get(placeholder.provider) {
            Some(Some(provider)) => provider.get(&placeholder, &environment),
            Some(None) => Err(anyhow!("the provider {} is unusable", placeholder.provider)),
            None => Err(anyhow!("{} is not listed in {PROVIDERS}", placeholder.provider)),
        };
        let resolved = resolved
            .with_context(|| format!("cannot resolve {} in {key}", &text[placeholder.range.clone()]))?;
        value.push_str(&text[position..placeholder.range.start]);
        value.push_str(&resolved);
        position = placeholder.range.end;
    }
    value.push_str(&text[position..]);

    // The error of `check` quotes the value, which may be a secret, so it must not be propagated.
    let is_valid = StaticConfig::from_iter([(key, value.as_str())]).check().is_ok();
    ensure!(is_valid, "the value of {text} is not valid for {key}");
    Ok(value)
}

/// One configured provider.
enum Provider {
    /// Environment variables whose whole name matches the pattern.
    Environment(Regex),
    /// Properties of a file.
    File(AllowedPaths),
    /// Contents of the files in a directory.
    Directory(AllowedPaths),
}

impl Provider {
    fn new(config: &StaticConfig, alias: &str) -> anyhow::Result<Self> {
        let property = |name: &str| config.get(&format!("{PROVIDERS}.{alias}.{name}")).map(str::trim);
        let class = property("class").with_context(|| format!("{PROVIDERS}.{alias}.class is not set"))?;
        match class.strip_prefix(PACKAGE) {
            Some("EnvVarConfigProvider") => {
                let pattern = property("param.allowlist.pattern").unwrap_or(".*");
                // As in Java, character classes are ASCII.
                Ok(Self::Environment(
                    Regex::new(&format!("(?-u)^(?:{pattern})$")).context("allowlist.pattern")?,
                ))
            }
            Some("FileConfigProvider") => AllowedPaths::new(property("param.allowed.paths")).map(Self::File),
            Some("DirectoryConfigProvider") => {
                AllowedPaths::new(property("param.allowed.paths")).map(Self::Directory)
            }
            _ => bail!(
                "the Java class {class} cannot be loaded. Use EnvVarConfigProvider, FileConfigProvider or \
                 DirectoryConfigProvider of {PACKAGE}*"
            ),
        }
    }

    fn get(
        &self,
        placeholder: &Placeholder<'_>,
        environment: impl Fn(&str) -> Option<String>,
    ) -> anyhow::Result<String> {
        let Placeholder { path, key, .. } = *placeholder;
        match self {
            Self::Environment(allowlist) => {
                ensure!(path.is_empty(), "an environment variable has no path");
                ensure!(allowlist.is_match(key.as_bytes()), "the variable does not match allowlist.pattern");
                environment(key).context("the variable is not set")
            }
            Self::File(allowed) => {
                let properties = parse_properties(&allowed.read(Path::new(path))?)?;
                let last = properties.into_iter().rfind(|(name, _)| name == key);
                last.map(|(_, value)| value).context("the file has no such property")
            }
            Self::Directory(allowed) => {
                ensure!(!path.is_empty(), "the placeholder has no directory");
                ensure!(
                    Path::new(key).file_name().is_some_and(|name| name == key),
                    "{key} is not a file name"
                );
                allowed.read(&Path::new(path).join(key))
            }
        }
    }
}

/// The files and directories in `allowed.paths`, without symbolic links. Empty if every path is allowed.
struct AllowedPaths(Vec<PathBuf>);

impl AllowedPaths {
    fn new(list: Option<&str>) -> anyhow::Result<Self> {
        let canonical = |path: &str| {
            ensure!(Path::new(path).is_absolute(), "{path} in allowed.paths is not absolute");
            Path::new(path).canonicalize().with_context(|| format!("{path} in allowed.paths"))
        };
        let paths = list.filter(|list| !list.is_empty()).into_iter().flat_map(|list| list.split(','));
        paths.map(str::trim).map(canonical).collect::<anyhow::Result<_>>().map(Self)
    }

    fn read(&self, path: &Path) -> anyhow::Result<String> {
        let unreadable = || format!("cannot read {}", path.display());
        // Neither `..` nor a symbolic link may lead out of the allowed paths.
        let canonical = path.canonicalize().with_context(unreadable)?;
        let is_allowed = self.0.is_empty() || self.0.iter().any(|allowed| canonical.starts_with(allowed));
        ensure!(is_allowed, "{} is outside of allowed.paths", path.display());

        // Kafka's providers read UTF-8, also in a properties file.
        text_file::read(canonical).with_context(unreadable)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Resolves `key=text`, in which `DIR` stands for a directory with the subdirectories `allowed` and
    /// `other`.
    fn resolved(key: &str, text: &str) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        for name in ["allowed", "other"] {
            fs::create_dir(dir.path().join(name)).unwrap();
            fs::write(dir.path().join(name).join("secrets"), "a=first\na=s3cret").unwrap();
            fs::write(dir.path().join(name).join("rack"), "r2").unwrap();
        }
        std::os::unix::fs::symlink("../other/rack", dir.path().join("allowed/link")).unwrap();
        let properties = format!(
            "config.providers=env, file,dir\n\
             config.providers.env.class={PACKAGE}EnvVarConfigProvider\n\
             config.providers.env.param.allowlist.pattern=KAFKA_.*|UNSET\n\
             config.providers.file.class={PACKAGE}FileConfigProvider\n\
             config.providers.file.param.allowed.paths=DIR/allowed\n\
             config.providers.dir.class={PACKAGE}DirectoryConfigProvider\n\
             config.providers.dir.param.allowed.paths=DIR/allowed\n\
             {key}={text}"
        );
        let properties = properties.replace("DIR", dir.path().to_str().unwrap());
        let mut config = StaticConfig::from_properties(&properties).unwrap();
        let environment = |name: &str| (name != "UNSET").then(|| "r1".to_owned());
        match resolve(&mut config, environment).first() {
            Some(rejected) => Err(format!("{:#}", rejected.error)),
            None => Ok(config.get(key).unwrap().to_owned()),
        }
    }

    #[test]
    fn placeholders_of_all_three_providers_are_resolved() {
        let text = "${env:KAFKA_RACK}-${dir:DIR/allowed:rack}-${file:DIR/allowed/secrets:a}-${plain}";
        assert_eq!(resolved("broker.rack", text).unwrap(), "r1-r2-s3cret-${plain}");
    }

    #[test]
    fn unresolved_placeholder_is_rejected() {
        for (text, reason) in [
            ("${env:UNSET}", "is not set"),
            ("${env:NOT_KAFKA_RACK}", "does not match allowlist.pattern"),
            ("${vault:a}", "is not listed in config.providers"),
            ("${file:DIR/allowed/secrets:b}", "no such property"),
            ("${file:DIR/allowed/missing:a}", "cannot read"),
            ("${file:DIR/allowed/../other/secrets:a}", "outside of allowed.paths"),
            ("${dir:DIR/other:rack}", "outside of allowed.paths"),
            ("${dir:DIR/allowed:link}", "outside of allowed.paths"),
            ("${dir:DIR/allowed:../other/rack}", "is not a file name"),
        ] {
            let error = resolved("broker.rack", text).unwrap_err();
            assert!(error.starts_with("cannot resolve ${") && error.contains(reason), "{text}: {error}");
        }
        let error = resolved("config.providers.env.class", "a.Provider").unwrap_err();
        assert!(error.contains("cannot be loaded"), "{error}");
    }

    #[test]
    fn invalid_resolved_value_is_omitted_from_error() {
        let error = resolved("num.partitions", "${file:DIR/allowed/secrets:a}").unwrap_err();
        assert!(error.ends_with("is not valid for num.partitions") && !error.contains("s3cret"), "{error}");
    }
}
