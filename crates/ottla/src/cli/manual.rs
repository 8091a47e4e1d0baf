//! The command-line definition of `ottla completion` and `ottla man`.

use std::path::PathBuf;

use clap::{Args, ValueHint};
use clap_complete::Shell;

/// Options of `ottla completion`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "\
Examples:
  source <(ottla completion bash)       in ~/.bashrc
  source <(ottla completion zsh)        in ~/.zshrc, after compinit
  ottla completion fish | source        in ~/.config/fish/config.fish")]
pub struct CompletionOptions {
    /// Shell that runs the script
    #[arg(value_name = "SHELL")]
    pub shell: Shell,
}

/// Options of `ottla man`.
#[derive(Clone, Debug, Args)]
pub struct ManOptions {
    /// Directory for the pages, such as /usr/local/share/man/man1; created if it is missing
    #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub dir: PathBuf,
}
