//! `ottla profile`: saves connection options under a name.

pub mod store;

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use ottla_client::BootstrapList;
use ottla_protocol::collect::CollectTree;
use serde_json::{Value, json};

use self::store::{NONE, Profiles};
use super::output::{print, print_json, print_table, table};
use super::password;
use crate::cli::{ConnectionSettings, Mode, ProfileArgs, ProfileCommand, ProfileOptions};

/// Runs `ottla profile`.
pub fn run(args: ProfileArgs) -> anyhow::Result<ExitCode> {
    let is_json = args.output.json;
    let (name, text, mode) = match args.command {
        ProfileCommand::List => return list(is_json),
        ProfileCommand::Show { name } => return show(name, is_json),
        ProfileCommand::Create { options, is_current, mode } => {
            let name = options.name.clone();
            create(options, is_current, mode)?;
            let usage = format!("; select it with `ottla profile use {name}` or --profile {name}");
            let text = format!("created profile {name}{}", if is_current { "" } else { &usage });
            (name.clone(), mode.select(text, format!("would create profile {name}")), mode)
        }
        ProfileCommand::Set { options, unset, mode } => {
            let name = options.name.clone();
            set(options, &unset, mode)?;
            (name.clone(), format!("{} profile {name}", mode.select("changed", "would change")), mode)
        }
        ProfileCommand::Use { name, mode } => {
            Profiles::update(mode, |all| {
                if name == NONE {
                    all.current = None;
                } else {
                    all.get(&name)?;
                    all.current = Some(name.clone());
                }
                Ok(())
            })?;
            if std::env::var("OTTLA_PROFILE").is_ok_and(|other| !other.is_empty() && other != name) {
                eprintln!("warning: OTTLA_PROFILE overrides the current profile");
            }
            (name.clone(), format!("the current profile {} {name}", mode.select("is", "would be")), mode)
        }
        ProfileCommand::Delete { name, mode } => {
            Profiles::update(mode, |all| {
                all.get(&name)?;
                all.profiles.remove(&name);
                all.current.take_if(|current| *current == name);
                Ok(())
            })?;
            (name.clone(), format!("{} profile {name}", mode.select("deleted", "would delete")), mode)
        }
    };

    if is_json { print_json(&json!({ "profile": name })) } else { print(&format_args!("{text}\n")) }?;
    mode.finish();
    Ok(ExitCode::SUCCESS)
}

fn create(options: ProfileOptions, is_current: bool, mode: Mode) -> anyhow::Result<()> {
    let name = options.name.clone();
    let is_valid = |c: char| c.is_alphanumeric() || "._-".contains(c);
    ensure!(
        !name.is_empty() && name != NONE && name.chars().all(is_valid),
        "the name of a profile consists of letters, digits, `.`, `_` and `-`, and is not `{NONE}`"
    );

    let settings = prepare(options, None)?;
    validate(&settings)?;

    Profiles::update(mode, |all| {
        let existing = all.profiles.insert(name.clone(), settings);
        ensure!(existing.is_none(), "profile `{name}` already exists; `ottla profile set` changes it");
        if is_current {
            all.current = Some(name);
        }
        Ok(())
    })
}

fn set(options: ProfileOptions, unset: &[String], mode: Mode) -> anyhow::Result<()> {
    let name = options.name.clone();

    // A prompt for the password happens here, before `update` locks the file.
    let changes = prepare(options, Profiles::load()?.get(&name)?.sasl_user.as_deref())?;
    ensure!(!unset.is_empty() || !shown(&changes)?.is_empty(), "nothing to change: give options or --unset");

    Profiles::update(mode, |all| {
        // As a table, the settings can be removed by name. A name is that of an option, or the key of a
        // property.
        let mut saved = toml::Table::try_from(all.get(&name)?)?;
        for key in unset {
            let removed =
                saved.remove(key).or_else(|| saved.get_mut("properties")?.as_table_mut()?.remove(key));
            ensure!(removed.is_some(), "profile `{name}` has no setting `{key}`; see `ottla profile show`");
        }

        let settings = changes.or(saved.try_into()?);
        validate(&settings)?;
        all.profiles.insert(name, settings);
        Ok(())
    })
}

/// Returns the settings to save: with the password, and with paths that are valid in any directory.
fn prepare(options: ProfileOptions, saved_user: Option<&str>) -> anyhow::Result<ConnectionSettings> {
    let mut settings = options.settings;

    // Every path is made absolute, also those in properties such as `ssl.truststore.location`.
    let ConnectionSettings {
        command_config,
        tls_ca,
        tls_cert,
        tls_key,
        sasl_password_file,
        sasl_token_file,
        ..
    } = &mut settings;
    for path in [command_config, tls_ca, tls_cert, tls_key, sasl_password_file, sasl_token_file] {
        let Some(path) = path else { continue };
        path.metadata().with_context(|| format!("cannot read {}", path.display()))?;
        *path = std::path::absolute(&path)?;
    }
    for property in settings.properties.iter_mut().filter(|property| property.key.ends_with(".location")) {
        property.value = std::path::absolute(&property.value)?.display().to_string();
    }

    if options.save_password {
        let user =
            settings.sasl_user.as_deref().or(saved_user).context("--save-password needs --sasl-user")?;
        settings.sasl_password = Some(password::for_profile(user)?);
    }
    Ok(settings)
}

fn validate(settings: &ConnectionSettings) -> anyhow::Result<()> {
    if let Some(list) = &settings.bootstrap_server {
        BootstrapList::parse(list, BootstrapList::DEFAULT_PORT).context("invalid --bootstrap-server")?;
    } else if settings.command_config.is_none() {
        bail!("a profile needs --bootstrap-server or --command-config");
    }

    let has_password = settings.sasl_password.is_some() || settings.sasl_password_file.is_some();
    ensure!(!has_password || settings.sasl_user.is_some(), "a password needs --sasl-user");
    ensure!(settings.tls_key.is_none() || settings.tls_cert.is_some(), "--tls-key needs --tls-cert");
    Ok(())
}

fn list(is_json: bool) -> anyhow::Result<ExitCode> {
    let Profiles { current, profiles } = Profiles::load()?;

    let mut list = Vec::new();
    let mut table = table(&["PROFILE", "CURRENT", "BOOTSTRAP", "USER"]);
    for (name, ConnectionSettings { bootstrap_server, sasl_user, .. }) in profiles {
        let is_current = current.as_ref() == Some(&name);
        list.push(json!({
            "profile": name,
            "is_current": is_current,
            "bootstrap_server": bootstrap_server,
            "sasl_user": sasl_user,
        }));
        let mark = if is_current { "*" } else { "" }.to_owned();
        table.add_row([name, mark, bootstrap_server.unwrap_or_default(), sasl_user.unwrap_or_default()]);
    }

    if is_json { print_json(&list.into()) } else { print_table(&table) }?;
    Ok(ExitCode::SUCCESS)
}

fn show(name: Option<String>, is_json: bool) -> anyhow::Result<ExitCode> {
    let all = Profiles::load()?;
    let name = name.filter(|name| !name.is_empty()).or(all.current.clone()).filter(|name| name != NONE);
    let name = name.context("there is no current profile; `ottla profile list` shows the saved ones")?;

    let settings = shown(all.get(&name)?)?;
    if is_json {
        print_json(&json!({ "profile": name, "settings": settings }))?;
    } else {
        let lines: String = settings.iter().map(|(key, value)| format!("  {key} = {value}\n")).collect();
        print(&format_args!("{name}\n{lines}"))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the settings by name, with every value hidden that may be a secret.
fn shown(settings: &ConnectionSettings) -> anyhow::Result<BTreeMap<String, Value>> {
    const PUBLIC: [&str; 7] =
        [".location", ".type", ".protocol", ".mechanism", ".algorithm", ".id", ".servers"];
    let hidden = || Value::from("(hidden)");

    let Value::Object(fields) = serde_json::to_value(settings)? else {
        unreachable!("the settings are a struct")
    };
    let mut shown = fields.into_iter().collect_map();
    shown.retain(|key, value| key != "properties" && !value.is_null());
    shown.entry("sasl-password".to_owned()).and_modify(|password| *password = hidden());

    // A property may have any key, so its value is shown only if the key is known to hold no secret.
    for property in &settings.properties {
        let is_public = PUBLIC.iter().any(|suffix| property.key.ends_with(suffix));
        shown.insert(property.key.clone(), if is_public { property.value.clone().into() } else { hidden() });
    }
    Ok(shown)
}
