//! `ottla completion` and `ottla man`: shell completions and man pages, generated from the command-line
//! definition.

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use anyhow::Context;
use clap::{Command, CommandFactory};
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};

use super::terminal;
use crate::cli::{Cli, CompletionOptions, ManOptions};

/// Prints the completion script. Errors: standard output cannot be written.
pub fn print_completion(options: &CompletionOptions) -> anyhow::Result<ExitCode> {
    // The generator panics if a write fails, so it gets a buffer.
    let mut script = Vec::new();
    clap_complete::generate(options.shell, &mut Cli::command(), "ottla", &mut script);
    terminal::stdout().write_all(&script)?;
    Ok(ExitCode::SUCCESS)
}

/// Writes one page for each command that is not hidden. Errors: the directory cannot be written.
pub fn write_man_pages(ManOptions { dir }: &ManOptions) -> anyhow::Result<ExitCode> {
    let mut root = Cli::command().disable_help_subcommand(true);
    root.build();
    fs::create_dir_all(dir)
        .and_then(|()| write_pages(&root, None, dir))
        .with_context(|| format!("cannot write the man pages to {}", dir.display()))?;
    Ok(ExitCode::SUCCESS)
}

fn write_pages(command: &Command, parent: Option<&Command>, dir: &Path) -> io::Result<()> {
    fs::write(dir.join(format!("{}.1", page_name(command))), page(command, parent)?)?;
    let mut visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    visible.try_for_each(|subcommand| write_pages(subcommand, Some(command), dir))
}

fn page_name(command: &Command) -> &str {
    command.get_display_name().unwrap_or(command.get_name())
}

fn page(command: &Command, parent: Option<&Command>) -> io::Result<Vec<u8>> {
    let version = env!("CARGO_PKG_VERSION");
    // The generator omits an empty date, which would shift the later fields of the title line.
    let man = Man::new(command.clone()).date(version).source("Ottla").manual("Ottla Manual");

    let mut page = Vec::new();
    man.render_title(&mut page)?;

    // Hyphenation would split the names of options and configs.
    Roff::new().control("nh", []).control("ad", ["l"]).to_writer(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if command.has_subcommands() {
        man.render_subcommands_section(&mut page)?;
    }

    let mut end = Roff::new();
    if let Some(text) = command.get_after_long_help().or(command.get_after_help()) {
        add_closing_text(&mut end, &text.to_string());
    }
    if let Some(parent) = parent {
        end.control("SH", ["SEE ALSO"]).text([bold(page_name(parent)), roman("(1)")]);
    }
    end.to_writer(&mut page)?;
    Ok(page)
}

/// Adds the text that follows the options in `--help`. The generator would fill it into one paragraph, which
/// joins the example commands.
fn add_closing_text(roff: &mut Roff, text: &str) {
    let (notes, examples) = text.split_once("Examples:\n").unwrap_or((text, ""));
    for (heading, body) in [("NOTES", notes), ("EXAMPLES", examples)] {
        if body.trim().is_empty() {
            continue;
        }

        roff.control("SH", [heading]);
        for paragraph in body.trim_end().split("\n\n") {
            let is_preformatted = paragraph.lines().any(|line| line.starts_with(' '));
            roff.control("PP", []).control(if is_preformatted { "nf" } else { "fi" }, []);
            for line in paragraph.lines() {
                roff.text([roman(line)]);
            }
        }
        roff.control("fi", []);
    }
}
