//! `ottla config check`: the effective static configuration of a node, and its problems.

use std::io::Write;
use std::process::ExitCode;

use ottla_config::{EffectiveValue, Source, Warning};
use ottla_server::load_configuration;
use ottla_server::logging::{self, LogFormat};
use serde_json::json;

use super::output::print_json;
use crate::cli::{ConfigArgs, ConfigCommand};
use crate::commands::terminal;

/// Maximum width of the column of settings. A longer setting pushes only its own source to the right.
const SETTING_WIDTH_MAX: usize = 60;

/// Runs `ottla config`.
pub fn run(args: ConfigArgs) -> anyhow::Result<ExitCode> {
    let ConfigCommand::Check(options) = args.command;

    // Loading the credentials reports some problems only through the log.
    logging::init(Some("warn"), LogFormat::Text)?;

    let log_format = options.serve.log_format(&options.serve.environment());
    let loaded = log_format.and_then(|_| load_configuration(&options.serve.into_options()));
    let (values, warnings, result) = match loaded {
        Ok(configuration) => {
            let values = if options.all { configuration.all_values() } else { configuration.values() };
            (values, configuration.warnings().to_vec(), ottla_server::check_configuration(&configuration))
        }
        Err(error) => (Vec::new(), Vec::new(), Err(error)),
    };

    if options.output.json {
        let error = result.as_ref().err().map(|error| format!("{error:#}"));
        print_json(&json!({
            "valid": result.is_ok(),
            "error": error.as_deref().map(ottla_protocol::passwords::hide_passwords),
            "warnings": warnings.iter().map(warning_json).collect::<Vec<_>>(),
            "configs": values.iter().map(value_json).collect::<Vec<_>>(),
        }))?;
    } else {
        print_values(&values)?;
        for warning in &warnings {
            eprintln!("warning: {warning}");
        }
        if result.is_ok() {
            writeln!(terminal::stdout(), "# The configuration is valid.")?;
        }
    }

    result?;
    Ok(ExitCode::SUCCESS)
}

fn print_values(values: &[EffectiveValue]) -> std::io::Result<()> {
    let setting = |value: &EffectiveValue| {
        let absent = if value.is_secret { "[hidden]" } else { "[not set]" };
        format!("{}={}", value.key, value.value.as_deref().unwrap_or(absent).replace('\n', "\\n"))
    };
    let widths = values.iter().map(|value| setting(value).len());
    let width = widths.filter(|width| *width <= SETTING_WIDTH_MAX).max().unwrap_or(0);

    let mut out = terminal::stdout();
    for value in values {
        let note = value.why_ignored.map(|reason| format!(" (no effect: {reason})")).unwrap_or_default();
        writeln!(out, "{:width$}  # {}{note}", setting(value), value.source)?;
    }
    Ok(())
}

fn layer_name(source: &Source) -> &'static str {
    match source {
        Source::Default(_) | Source::DefaultsFile(..) => "default",
        Source::File(..) => "file",
        Source::Variable(_) => "environment",
        Source::Flag(_) => "flag",
        Source::Set => "set",
        Source::Imported => "zookeeper",
        Source::Translated(_, source) => layer_name(source),
    }
}

fn value_json(value: &EffectiveValue) -> serde_json::Value {
    json!({
        "key": value.key,
        "value": value.value,
        "secret": value.is_secret,
        "layer": layer_name(&value.source),
        "source": value.source.to_string(),
        "no_effect": value.why_ignored,
    })
}

fn warning_json(Warning { event, key, source, reason }: &Warning) -> serde_json::Value {
    json!({ "message": event, "key": key, "source": source.as_ref().map(Source::to_string), "reason": reason })
}
