//! Dry runs and confirmations.
//!
//! Every command acts by default. A dry run makes the same checks as far as the brokers allow, prints the
//! same JSON, and ends with one line on standard error.

mod effect;

use std::io::IsTerminal;

use anyhow::ensure;
use ottla_client::ConfigChange;

pub use self::effect::Effect;
use super::terminal;
use crate::cli::{Confirmation, Mode};

/// The configs of topics and brokers whose change can delete records, each with a value that never does.
const DELETING_CONFIGS: [(&str, &str); 11] = [
    ("cleanup.policy", ""),
    ("delete.retention.ms", ""),
    ("log.cleanup.policy", ""),
    ("log.retention.bytes", "-1"),
    ("log.retention.ms", "-1"),
    ("ottla.lost.log.dir.ids", ""),
    ("ottla.skip.corrupt.ranges", ""),
    ("remote.storage.enable", "true"),
    ("retention.bytes", "-1"),
    ("retention.ms", "-1"),
    ("unclean.leader.election.enable", "false"),
];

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

    /// Like [`Self::confirm`], if one of `changes` can delete records. The prompt shows `effects`.
    pub fn confirm_configs(self, changes: &[ConfigChange], effects: &[Effect]) -> anyhow::Result<()> {
        let deletes = |change: &&ConfigChange| {
            DELETING_CONFIGS
                .iter()
                .any(|(key, safe)| change.name() == *key && **change != ConfigChange::set(*key, *safe))
        };

        match changes.iter().find(deletes) {
            Some(change) if self.is_needed() => {
                Effect::write_all(effects, &mut terminal::stderr())?;
                self.confirm(&format!("Change {}? That can delete records forever.", change.name()))
            }
            _ => Ok(()),
        }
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
