//! Rules that hold for every command of the definition.

use std::collections::BTreeSet;

use clap::{Arg, CommandFactory};
use regex::Regex;

use super::*;

/// The commands that connect to no cluster, with their subcommands. `health` calls the HTTP probes of one
/// node, and `migrate rollback` uses only ZooKeeper.
const WITHOUT_CLUSTER: [&str; 9] =
    ["serve", "profile", "log", "doctor", "config", "storage", "completion", "health", "migrate rollback"];

/// Returns every visible command, with its words such as `ottla topic list`.
fn commands() -> Vec<(String, clap::Command)> {
    let mut root = Cli::command().disable_help_subcommand(true);
    root.build();
    let mut pending = vec![("ottla".to_owned(), root)];
    let mut all = Vec::new();
    while let Some((path, command)) = pending.pop() {
        let visible = command.get_subcommands().filter(|it| !it.is_hide_set());
        pending.extend(visible.map(|it| (format!("{path} {}", it.get_name()), it.clone())));
        all.push((path, command));
    }
    all
}

/// Returns the words of each call of `ottla` in the examples of `command`.
fn examples(command: &clap::Command) -> Vec<Vec<String>> {
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let text = help.split_once("Examples:\n").map_or("", |(_, text)| text);
    let replace = |text: &str, pattern, new| Regex::new(pattern).unwrap().replace_all(text, new).into_owned();
    let text = replace(&replace(text, r" \\\n +", " "), r"\$\([^)]*\)", "VALUE");
    let text = replace(&text, r"<\(([^)]*)\)", "| $1");
    let mut calls = Vec::new();
    for line in text.lines().filter_map(|line| line.strip_prefix("  ")) {
        // Two spaces start the description.
        let words = shlex::split(line.split("  ").next().unwrap()).expect(line);
        for part in words.split(|word| ["|", "&&", "<", ">"].contains(&word.as_str())) {
            let call: Vec<_> = part.iter().skip_while(|word| word.contains('=')).cloned().collect();
            calls.extend(call.first().is_some_and(|program| program == "ottla").then_some(call));
        }
    }
    calls
}

#[test]
fn command_definition_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn missing_command_defaults_to_serve() {
    let Command::Serve(options) = Cli::parse_from(["ottla"]).into_command() else {
        panic!("expected the serve command")
    };
    assert!(options.data_dir.is_none() && options.set.is_empty());
}

#[test]
fn every_command_has_an_example_and_every_example_parses() {
    let mut root = Cli::command();
    let mut problems = Vec::new();
    for (path, command) in commands() {
        let examples = examples(&command);
        if !examples.iter().any(|words| words.join(" ").starts_with(&path)) {
            problems.push(format!("`{path}` has no example"));
        }
        for words in examples {
            // Only a line with an option before its command needs the slow rewriting.
            let line = words.iter().map(Into::into);
            let is_standard = words.get(1).is_none_or(|word| !word.starts_with('-'));
            let line = if is_standard { line.collect() } else { standard_form(line) };
            if let Err(error) = root.try_get_matches_from_mut(line) {
                problems.push(format!("`{}`: {error}", words.join(" ")));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn every_command_that_connects_has_the_same_connection_options() {
    let describe = |it: &Arg| format!("{:?}", (it.get_long(), it.get_short(), it.get_env(), it.get_help()));
    let shared = ClusterOptions::augment_args(clap::Command::new("shared"));
    let shared: BTreeSet<_> = shared.get_arguments().map(describe).collect();
    for (path, command) in commands().into_iter().filter(|(_, command)| !command.has_subcommands()) {
        let own: BTreeSet<_> = command.get_arguments().map(describe).collect();
        let connects = !WITHOUT_CLUSTER.iter().any(|name| path.starts_with(&format!("ottla {name}")));
        assert_eq!(own.is_superset(&shared), connects, "{path}");
    }
}
