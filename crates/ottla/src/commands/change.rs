//! Dry runs and confirmations.
//!
//! Every command acts by default. A dry run makes the same checks as far as the brokers allow, prints the
//! same JSON, and ends with one line on standard error.

use std::io::IsTerminal;

use anyhow::ensure;

use crate::cli::{Confirmation, Mode};

impl Mode {
    /// Returns `done`, or `planned` in a dry run.
    pub fn select<T>(self, done: T, planned: T) -> T {
        if self.is_dry_run { planned } else { done }
    }

    /// Prints the last line of a dry run. Does nothing otherwise.
    pub fn finish(self) {
        if self.is_dry_run {
            eprintln!("dry run: nothing was changed");
        }
    }
}

impl Confirmation {
    /// Returns `true` if [`Confirmation::confirm`] prompts. Scripts are never prompted.
    pub fn is_needed(self) -> bool {
        let is_interactive = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
        is_interactive && !self.is_confirmed && !self.mode.is_dry_run
    }

    /// Prompts with `question` on a terminal.
    ///
    /// Errors: the input is neither `y` nor `yes`.
    pub fn confirm(self, question: &str) -> anyhow::Result<()> {
        if !self.is_needed() {
            return Ok(());
        }
        eprint!("{question} [y/N] ");
        let mut line = String::new();
        std::io::stdin().read_line(&mut line)?;
        ensure!(matches!(line.trim().to_lowercase().as_str(), "y" | "yes"), "canceled: nothing was changed");
        Ok(())
    }
}
