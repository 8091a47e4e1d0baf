//! `ottla health`: calls one of a node's HTTP probes, and sets the exit code.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use ottla_client::Address;
use ottla_reports::accepts_connections;
use ottla_reports::report::{Health, Reason};
use ottla_security::http::Endpoint;
use ottla_security::tls::ClientTls;

use super::output;
use crate::cli::HealthOptions;

/// The default port of the HTTP listener.
const DEFAULT_PORT: u16 = 9404;
/// Timeout of one request. `/safe-to-stop` itself may wait for the controller for three seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two attempts of `--wait`.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);

/// Runs the check, and prints its last result.
///
/// Errors: the URL or the CA file is invalid.
pub fn run(options: &HealthOptions) -> anyhow::Result<ExitCode> {
    let (path, state) = match options {
        HealthOptions { live: true, .. } => ("livez", "live"),
        HealthOptions { in_sync: true, .. } => ("in-sync", "in sync"),
        HealthOptions { safe_to_stop: true, .. } => ("safe-to-stop", "safe to stop"),
        _ => ("readyz", "ready"),
    };
    let (url, endpoint) = endpoint(options, path)?;

    let ignored =
        ["OTTLA_BOOTSTRAP", "OTTLA_PROFILE"].into_iter().find(|name| std::env::var_os(name).is_some());
    let is_default_url = options.url == format!("localhost:{DEFAULT_PORT}");
    if is_default_url && let Some(name) = ignored {
        eprintln!("note: checking {url}; {name} does not select the node, --url does");
    }

    let started = Instant::now();
    let wait = options.wait.map_or(Duration::ZERO, |seconds| seconds.0);
    let mut health = probe(&url, &endpoint);
    while !health.is_ok && started.elapsed() < wait {
        std::thread::sleep(RETRY_BACKOFF);
        health = probe(&url, &endpoint);
    }

    if options.output.json {
        output::print_json(&serde_json::to_value(&health)?)?;
    } else {
        let verdict = match (health.is_ok, health.warnings.is_empty()) {
            (false, _) => format!("not {state}"),
            (true, false) if options.in_sync => "ready, but it is unknown whether it is in sync".to_owned(),
            (true, false) => format!("{state}, but its metadata may be out of date"),
            (true, true) => state.to_owned(),
        };
        let reasons = health.reasons.iter().chain(&health.warnings);
        let reasons: String = reasons.map(|reason| format!("\n  {}", reason.message)).collect();
        output::print(&format_args!("{verdict}{reasons}\n"))?;
    }

    Ok(if health.is_ok { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the URL of the probe `path`, and an HTTP endpoint for it.
fn endpoint(options: &HealthOptions, path: &str) -> anyhow::Result<(String, Endpoint)> {
    let has_tls_option = options.insecure || options.tls_ca.is_some();
    let default_scheme = if has_tls_option { "https" } else { "http" };
    let (scheme, address) = match options.url.split_once("://") {
        Some((scheme, address)) => (scheme.to_lowercase(), address.to_owned()),
        None => {
            let address = Address::parse_with_default_port(&options.url, DEFAULT_PORT);
            (
                default_scheme.to_owned(),
                address.map_or_else(|_| options.url.clone(), |address| address.to_string()),
            )
        }
    };

    let tls = match scheme.as_str() {
        "http" if has_tls_option => bail!("--tls-ca and --insecure need a URL that starts with https://"),
        "http" => None,
        "https" if options.insecure => Some(ClientTls::unverified()?),
        "https" => {
            let mut configs = BTreeMap::new();
            if let Some(file) = &options.tls_ca {
                configs.insert("ssl.truststore.type".to_owned(), "PEM".to_owned());
                configs.insert("ssl.truststore.location".to_owned(), file.display().to_string());
            }
            Some(ClientTls::from_configs(&configs).context("invalid --tls-ca")?)
        }
        _ => bail!("invalid --url `{}`: it must start with http:// or https://", options.url),
    };

    let url = format!("{scheme}://{}/{path}", address.trim_end_matches('/'));
    let endpoint = Endpoint::with_tls(&url, tls.as_ref());
    Ok((url, endpoint))
}

fn probe(url: &str, endpoint: &Endpoint) -> Health {
    let started = Instant::now();
    let message = match endpoint.get_any_status(REQUEST_TIMEOUT) {
        Ok((status, body)) => match serde_json::from_slice(&body) {
            Ok(health) => return health,
            Err(_) => {
                format!("{url} returned status {status} without a result; check the port and the scheme")
            }
        },
        Err(_) if started.elapsed() >= REQUEST_TIMEOUT && is_accepting(url) => {
            format!("{url} accepts connections but does not respond; the process is frozen or overloaded")
        }
        Err(error) => format!("no response from {url}: {error}"),
    };
    Health::from_iter([Reason::new("unreachable", message)])
}

/// Returns `true` if the host of `url` accepts a TCP connection.
fn is_accepting(url: &str) -> bool {
    let port = if url.starts_with("https:") { 443 } else { 80 };
    let address =
        url.split('/').nth(2).and_then(|authority| Address::parse_with_default_port(authority, port).ok());
    address.is_some_and(|address| {
        super::block_on(async { Ok(accepts_connections(&address).await) }).unwrap_or(false)
    })
}
