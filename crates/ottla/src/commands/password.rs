//! Password input. No command takes a password as an argument, because other users can read the arguments.

use std::io::IsTerminal;
use std::path::Path;

use anyhow::{Context, ensure};
use ottla_security::text_file;

use super::stdin;

/// The environment variable with the password of `--sasl-user`.
const VARIABLE: &str = "OTTLA_SASL_PASSWORD";

/// Returns the password for a login: from `file`, the environment or the terminal. Standard input is left to
/// the command.
pub fn for_login(user: &str, file: Option<&Path>) -> anyhow::Result<String> {
    match (file, std::env::var(VARIABLE)) {
        (Some(path), _) => from_file(path),
        (None, Ok(password)) => first_line(&password).context(VARIABLE),
        (None, Err(_)) => {
            let missing =
                || format!("user `{user}` needs a password: use --sasl-password-file or {VARIABLE}");
            ensure!(std::io::stderr().is_terminal(), missing());
            first_line(&rpassword::prompt_password(format!("Password of {user}: ")).with_context(missing)?)
        }
    }
}

/// Returns `true` if the environment has the password for a login.
pub fn is_in_environment() -> bool {
    std::env::var_os(VARIABLE).is_some()
}

/// Returns the password to save in a profile: from the environment, the terminal or standard input.
pub fn for_profile(user: &str) -> anyhow::Result<String> {
    if is_in_environment() || std::io::stdin().is_terminal() {
        return for_login(user, None);
    }
    for_new_credential(user, None)
}

/// Returns a new password: from `file`, from two prompts on a terminal, or from standard input.
pub fn for_new_credential(user: &str, file: Option<&Path>) -> anyhow::Result<String> {
    if let Some(path) = file {
        return from_file(path);
    }

    if !std::io::stdin().is_terminal() {
        let line = stdin::lines().next().transpose().context("standard input")?;
        return first_line(&line.unwrap_or_default()).context("standard input");
    }

    let password = first_line(&rpassword::prompt_password(format!("New password of {user}: "))?)?;
    ensure!(password == rpassword::prompt_password("Repeat the password: ")?, "the passwords differ");
    Ok(password)
}

fn from_file(path: &Path) -> anyhow::Result<String> {
    let password = text_file::read(path).map_err(Into::into).and_then(|text| first_line(&text));
    password.with_context(|| format!("cannot read the password file {}", path.display()))
}

fn first_line(text: &str) -> anyhow::Result<String> {
    text.lines().next().filter(|line| !line.is_empty()).map(str::to_owned).context("the password is empty")
}
