//! The system properties that Kafka's JVM would have.
//!
//! Source: Kafka's `kafka-run-class.sh`; the documentation of `java.lang.System` and of the `java` command.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::{env, fs};

use crate::Config;

/// JVM properties by name.
pub type Properties = BTreeMap<String, String>;

/// The variables that hold options of the JVM. A later one overrides an earlier one.
pub const VARIABLES: [&str; 9] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
];

/// The property that names the JAAS file.
pub const JAAS_FILE: &str = "java.security.auth.login.config";
/// The property that names the default trust store.
pub const TRUST_STORE: &str = "javax.net.ssl.trustStore";

/// Returns the options in `text`, which is the value of `variable`. Only the JVM's own variables interpret
/// quotes: Kafka's scripts split theirs at white space.
#[must_use]
pub fn options(variable: &str, text: &str) -> Vec<String> {
    let mut options = vec![String::new()];
    let mut quote = None;
    for character in text.chars() {
        match (quote, character) {
            (None, '"' | '\'') if variable.contains("JAVA_") => quote = Some(character),
            (Some(open), _) if open == character => quote = None,
            (None, _) if character.is_whitespace() => options.push(String::new()),
            _ => {
                if let Some(option) = options.last_mut() {
                    option.push(character);
                }
            }
        }
    }

    options.retain(|option| !option.is_empty());
    options
}

/// Returns the `-Dname=value` properties in `text`, which is the value of `variable`.
#[must_use]
pub fn parse(variable: &str, text: &str) -> Properties {
    let property = |option: String| {
        let property = option.strip_prefix("-D")?;
        let (name, value) = property.split_once('=').unwrap_or((property, ""));
        Some((name.to_owned(), value.to_owned()))
    };
    options(variable, text).into_iter().filter_map(property).collect()
}

/// Returns the properties in the variables of this process, or in the files that `<variable>_FILE` names.
#[must_use]
pub fn of_process() -> &'static Properties {
    static PROPERTIES: LazyLock<Properties> = LazyLock::new(|| {
        let text = |name: &str| match env::var(format!("{name}_FILE")) {
            Ok(path) if !path.is_empty() => crate::text_file::read(path).ok(),
            _ => env::var(name).ok(),
        };
        VARIABLES.into_iter().flat_map(|name| parse(name, &text(name).unwrap_or_default())).collect()
    });
    &PROPERTIES
}

/// Replaces each `${name}` in `text` by that entry of `properties`, or by the value that every JVM has.
/// Returns `None` if a property is not set.
#[must_use]
pub fn expand(mut text: &str, properties: &Properties) -> Option<String> {
    let mut expanded = String::new();
    while let Some((before, rest)) = text.split_once("${")
        && let Some((name, after)) = rest.split_once('}')
    {
        expanded.push_str(before);
        expanded.push_str(&properties.get(name).cloned().or_else(|| built_in(name))?);
        text = after;
    }
    Some(expanded + text)
}

/// Returns the path of the JAAS file: that of [`JAAS_FILE`], or else `~/.java.login.config` if it exists.
#[must_use]
pub fn jaas_file(properties: &Properties) -> Option<String> {
    let Some(location) =
        properties.get(JAAS_FILE).map(|location| location.trim()).filter(|location| !location.is_empty())
    else {
        return expand("${user.home}/.java.login.config", properties)
            .filter(|path| fs::metadata(path).is_ok());
    };

    // Java accepts a URL, and a second `=` that turns off its default files.
    let path = location.trim_start_matches('=').trim_start_matches("file:");
    Some(expand(path, properties).unwrap_or_else(|| path.to_owned()))
}

/// Returns the location and the password of the default trust store. As in Java, a missing file is skipped.
#[must_use]
pub fn trust_store(properties: &Properties) -> (Option<Config>, Option<Config>) {
    let config = |name: &str| {
        let value = properties.get(name).filter(|value| !value.is_empty())?;
        Some(Config { key: format!("-D{name}"), value: value.clone() })
    };
    match config(TRUST_STORE).filter(|location| fs::File::open(&location.value).is_ok()) {
        Some(location) => (Some(location), config("javax.net.ssl.trustStorePassword")),
        None => (None, None),
    }
}

/// Returns the host and the port of the proxy for requests to `host` with `scheme`, `http` or `https`.
///
/// Source: the JDK's `DefaultProxySelector`.
pub(crate) fn proxy<'a>(properties: &'a Properties, scheme: &str, host: &str) -> Option<(&'a str, u16)> {
    const LOCAL_HOSTS: &str = "localhost|127.*|[::1]|0.0.0.0|[::0]";
    let get = |name: String| properties.get(&name).map(String::as_str).filter(|value| !value.is_empty());

    // Local hosts are reached directly, in addition to those of `http.nonProxyHosts`. Only an empty value of
    // that property sends them through the proxy too.
    let exempt = match properties.get("http.nonProxyHosts") {
        Some(hosts) if hosts.is_empty() => String::new(),
        hosts => format!("{}|{LOCAL_HOSTS}", hosts.map_or("", |list| list.trim_matches(['"', '\'']))),
    };
    let host = host.to_lowercase();
    let is_exempt = exempt.to_lowercase().split('|').any(|pattern| {
        let text = pattern.trim_matches('*');
        match (pattern.starts_with('*'), pattern.ends_with('*')) {
            (true, true) => host.contains(text),
            (true, false) => host.ends_with(text),
            (false, true) => host.starts_with(text),
            (false, false) => host == text,
        }
    });

    if is_exempt {
        return None;
    }

    // `https.proxyHost` or `http.proxyHost` comes before `proxyHost`, and likewise for the port.
    let prefixes = [format!("{scheme}.proxy"), "proxy".to_owned()];
    let proxy = prefixes.iter().find_map(|prefix| get(format!("{prefix}Host")))?;
    let port = prefixes.iter().find_map(|prefix| get(format!("{prefix}Port"))?.parse().ok());
    Some((proxy, port.unwrap_or(if scheme == "https" { 443 } else { 80 })))
}

/// Returns the value of a property that a JVM has without a `-D` option, or `None` for other names.
fn built_in(name: &str) -> Option<String> {
    let constant = match (name, env::consts::ARCH) {
        ("/" | "file.separator", _) => "/",
        ("path.separator", _) => ":",
        ("line.separator", _) => "\n",
        ("java.io.tmpdir", _) => "/tmp",
        ("file.encoding" | "native.encoding", _) => "UTF-8",
        ("user.language", _) => "en",
        // Ottla follows the behavior of this release.
        ("java.version" | "java.specification.version" | "java.vm.specification.version", _) => "17",
        ("java.vendor" | "java.vm.vendor" | "java.vm.name", _) => "Ottla",
        ("java.class.path" | "java.library.path", _) => "",
        ("os.name", _) if cfg!(target_os = "macos") => "Mac OS X",
        ("os.name", _) => "Linux",
        ("os.arch", "x86_64") => "amd64",
        ("os.arch", other) => other,
        ("os.version", _) => return Some(rustix::system::uname().release().to_string_lossy().into_owned()),
        ("user.dir", _) => return Some(env::current_dir().ok()?.display().to_string()),
        ("user.name", _) => return account_field(0).or_else(|| env::var("USER").ok()),
        ("user.home", _) => return account_field(5).or_else(|| env::var("HOME").ok()),
        ("java.home", _) => return env::var("JAVA_HOME").ok().or_else(java_home),

        // Kafka's start script sets this property from the variable, with a `-D` option of its own.
        ("kafka.logs.dir", _) => return env::var("LOG_DIR").ok(),
        _ => return None,
    };
    Some(constant.to_owned())
}

/// Returns the installation of the `java` on the path, which Kafka's scripts start without `JAVA_HOME`.
fn java_home() -> Option<String> {
    let java =
        env::split_paths(&env::var_os("PATH")?).find_map(|dir| fs::canonicalize(dir.join("java")).ok())?;
    Some(java.parent()?.parent()?.display().to_string())
}

/// Returns a field of this user's line in `/etc/passwd`, which Java prefers to the variables.
fn account_field(index: usize) -> Option<String> {
    let accounts = fs::read_to_string("/etc/passwd").ok()?;
    let id = rustix::process::getuid().as_raw().to_string();
    let own = accounts.lines().find(|line| line.split(':').nth(2) == Some(&id))?;
    own.split(':').nth(index).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_variables_of_the_jvm_interpret_quotes() {
        let text = "-Xmx1g -Da='b c'  -Dflag";
        assert_eq!(parse("KAFKA_OPTS", text)["a"], "'b");
        let expected = [("a", "b c"), ("flag", "")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(parse("JAVA_TOOL_OPTIONS", text), expected.into());
    }

    #[test]
    fn properties_of_every_jvm_are_expanded_unless_they_are_overridden() {
        let properties = parse("", "-Duser.name=kafka -Djava.security.auth.login.config==file:${user.dir}/j");
        let expanded = expand("${java.io.tmpdir}${/}${user.name}${path.separator}", &properties);
        assert_eq!(expanded.as_deref(), Some("/tmp/kafka:"));
        assert_eq!(jaas_file(&properties), Some(env::current_dir().unwrap().join("j").display().to_string()));
        assert_eq!(expand("${unset}", &properties), None);
    }

    #[test]
    fn proxy_is_chosen_as_in_java() {
        for (options, scheme, host, expected) in [
            ("-Dhttp.proxyHost=p", "http", "idp", Some(("p", 80))),
            ("-Dhttp.proxyHost=p", "https", "idp", None),
            ("-Dhttps.proxyHost=p -Dhttps.proxyPort=1", "https", "idp", Some(("p", 1))),
            ("-DproxyHost=p", "https", "idp", Some(("p", 443))),
            ("-DproxyHost=p", "http", "127.0.0.7", None),
            ("-DproxyHost=p -Dhttp.nonProxyHosts=", "http", "127.0.0.7", Some(("p", 80))),
            ("-DproxyHost=p -Dhttp.nonProxyHosts=a|*.Example", "https", "idp.example", None),
            ("-DproxyHost=p -Dhttp.nonProxyHosts=a|*.example", "https", "localhost", None),
            ("-DproxyHost=p -Dhttp.nonProxyHosts=a|*.example", "http", "example", Some(("p", 80))),
        ] {
            assert_eq!(proxy(&parse("", options), scheme, host), expected, "{options} {scheme} {host}");
        }
    }
}
