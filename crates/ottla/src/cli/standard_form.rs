//! The standard form of a command line: the command and its subcommands first, then the options, all in the
//! spelling of the help texts.
//!
//! Options may precede the command (`ottla -b host topic list`). They are moved after it instead of being
//! defined at the top level, so a command that does not use an option rejects it, and its help omits it.

use std::collections::VecDeque;
use std::ffi::OsString;

use clap::{Arg, Command, CommandFactory};

use super::Cli;
use super::spellings::{COMMANDS, OPTIONS, Replacement, TOPIC_COMMANDS};

/// Returns the standard form of `arguments`, which start with the program's name. Anything unknown is kept,
/// so that the parser reports it.
pub fn standard_form(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut root = Cli::command();
    root.build();

    let mut rest: VecDeque<_> = arguments.into_iter().collect();
    let mut line: Vec<_> = rest.pop_front().into_iter().collect();

    // Kafka's tool resets no offsets without `--execute`, and its users rely on that. `ottla group reset`
    // acts by default, so Kafka's spelling of the command implies `--dry-run`.
    let has = |option: &str| rest.iter().any(|word| word == option);
    let is_dry_run = (has("--reset-offsets") || has("reset-offsets"))
        && !["--execute", "--dry-run", "--export"].into_iter().any(has);
    let command = take_command(&root, &mut rest, &mut line);
    if is_dry_run && command.get_name() == "reset" {
        line.push("--dry-run".into());
    }

    // `rpk group seek --to` applies to all topics of the group by default.
    let names = |name: &str| rest.iter().any(|word| long_name(&word.to_string_lossy()) == Some(name));
    let has_scope = ["topic", "topics", "all-topics"].into_iter().any(names)
        || rest.iter().any(|word| word.as_encoded_bytes().starts_with(b"-t"));
    if command.get_name() == "reset" && names("to") && !has_scope {
        line.push("--all-topics".into());
    }

    take_options(command, rest, &mut line);
    line
}

/// Moves the command and its subcommands from `rest` to `line`, and returns the innermost one. Options that
/// precede a subcommand are put back at the front of `rest`, unless they belong only to an outer command. For
/// example, `-b host topic list` adds `topic list` to `line`, and leaves `-b host` in `rest`.
fn take_command<'a>(
    root: &'a Command,
    rest: &mut VecDeque<OsString>,
    line: &mut Vec<OsString>,
) -> &'a Command {
    let mut command = root;
    let mut moved = Vec::new();
    while command.has_subcommands()
        && let Some(word) = rest.pop_front()
    {
        let text = word.to_string_lossy().into_owned();

        // `topic consume` stands for `consume`, so `topic` is taken back.
        if command.get_name() == "topic" && TOPIC_COMMANDS.contains(&text.as_str()) {
            line.pop();
            command = root;
        }

        // Kafka's tools select the action with an option, so `topic --list` stands for `topic list`.
        let own = find_option(command, &text);
        let may_be_action = own.is_none() && !std::ptr::eq(command, root);
        let action = if may_be_action { text.strip_prefix("--") } else { None };
        if let Some(subcommand) = find_subcommand(command, action.unwrap_or(&text))
            // `--delete KEY` is also an option of `alter`, and must never delete the object instead.
            && (action.is_none() || subcommand.get_name() != "delete" || has_only_options(subcommand, rest))
        {
            line.push(subcommand.get_name().into());
            command = subcommand;
            continue;
        }

        // The word is no subcommand. If it is no known option either, the parser will report it.
        let option = own.or_else(|| find_inner_option(command, &text));
        let Some(has_value) = takes_next_word(option, &text) else {
            line.push(word);
            break;
        };

        // An option that only this command has must stay before the subcommand, which would reject it.
        let stays = own.is_some_and(|option| !option.is_global_set());
        let target = if stays { &mut *line } else { &mut moved };
        target.push(word);

        // An option may have a value in only some subcommands, as in `--state --describe`.
        let has_value =
            has_value && rest.front().is_some_and(|next| !next.as_encoded_bytes().starts_with(b"--"));
        if has_value {
            target.extend(rest.pop_front());
        }
    }

    *rest = moved.into_iter().chain(rest.drain(..)).collect();
    command
}

/// Returns `true` if `words` are options of `command` with their values, as for Kafka's tools.
fn has_only_options(command: &Command, words: &VecDeque<OsString>) -> bool {
    let mut words = words.iter().map(|word| word.to_string_lossy());
    while let Some(word) = words.next() {
        match takes_next_word(find_option(command, &word), &word) {
            Some(true) => drop(words.next()),
            Some(false) => {}
            None => return false,
        }
    }
    true
}

/// Returns whether the word after `word` is its value, or `None` if `word` is not a known option.
fn takes_next_word(option: Option<&Arg>, word: &str) -> Option<bool> {
    match (option, replacements(word).next()) {
        (Some(option), _) => Some(has_separate_value(option, word)),
        (None, Some(Replacement::Fixed(..) | Replacement::DefaultOf(_))) => Some(false),
        (None, replacement) => replacement.map(|_| !word.contains('=')),
    }
}

/// Moves the options and the positional arguments of `command` from `rest` to `line`, and replaces each other
/// spelling of an option. A word that has no replacement is kept, so that the parser handles or reports it.
fn take_options(command: &Command, mut rest: VecDeque<OsString>, line: &mut Vec<OsString>) {
    let mut positionals = Vec::new();
    while let Some(word) = rest.pop_front() {
        let text = word.to_string_lossy().into_owned();
        if text == "--" {
            positionals.extend(rest.drain(..));
        } else if let Some(option) = find_option(command, &text) {
            line.push(word);
            if has_separate_value(option, &text) {
                line.extend(rest.pop_front());
            }
        } else {
            // The value is attached, as in `--num=5`, or else it is the next word.
            let attached = text.split_once('=').map(|(_, value)| value);
            let mut value = || attached.map(OsString::from).or_else(|| rest.pop_front());

            match replacements(&text).find(|&replacement| applies(replacement, command)) {
                Some(Replacement::Option(name)) => {
                    line.push(format!("--{name}={}", value().unwrap_or_default().display()).into());
                }
                Some(Replacement::Milliseconds(name)) => {
                    line.push(format!("--{name}={}ms", value().unwrap_or_default().display()).into());
                }
                Some(Replacement::Choice(choices)) => {
                    let value = value().unwrap_or_default();
                    let chosen = choices.iter().find(|(choice, _)| value == *choice);
                    line.push(chosen.map_or(word, |(_, name)| format!("--{name}").into()));
                }

                // In `--topic --json`, the value is missing: `--json` must not become the name of a topic.
                Some(Replacement::Positional(_)) => match value() {
                    Some(value) if attached.is_some() || !value.as_encoded_bytes().starts_with(b"-") => {
                        positionals.push(value);
                    }
                    _ => line.push(word),
                },
                Some(Replacement::Fixed(name, value)) if attached.is_none() => {
                    line.push(format!("--{name}={value}").into());
                }
                Some(Replacement::DefaultOf(_)) if attached.is_none() => {}
                _ => line.push(word),
            }
        }
    }

    // After `--`, the parser reads a word as a positional argument even if it starts with a hyphen.
    if !positionals.is_empty() {
        line.push("--".into());
        line.append(&mut positionals);
    }
}

/// Returns the subcommand that `word` names: by its name, by another spelling, or by the plural of either.
fn find_subcommand<'a>(command: &'a Command, word: &str) -> Option<&'a Command> {
    [word, word.strip_suffix('s').unwrap_or(word)].into_iter().find_map(|word| {
        let others = COMMANDS.iter().filter(|(spelling, _)| *spelling == word).flat_map(|(_, names)| *names);
        std::iter::once(&word).chain(others).find_map(|name| command.find_subcommand(name))
    })
}

/// Returns the option of `command` that `word` starts with.
fn find_option<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    let mut options = command.get_arguments();
    if let Some(name) = long_name(word) {
        return options.find(|option| {
            option.get_long() == Some(name) || option.get_all_aliases().is_some_and(|all| all.contains(&name))
        });
    }

    let short = word.strip_prefix('-')?.chars().next()?;
    options.find(|option| option.get_short() == Some(short))
}

/// Returns the option that `word` names in any subcommand of `command`. A short option counts only if it is
/// global, because the others have different meanings in different commands.
fn find_inner_option<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    command.get_subcommands().find_map(|inner| {
        let option =
            find_option(inner, word).filter(|option| word.starts_with("--") || option.is_global_set());
        option.or_else(|| find_inner_option(inner, word))
    })
}

/// Returns the name of a long option: `topic` for both `--topic` and `--topic=orders`.
fn long_name(word: &str) -> Option<&str> {
    word.strip_prefix("--")?.split('=').next()
}

/// Returns `true` if the word after `word` is the value of `option`.
fn has_separate_value(option: &Arg, word: &str) -> bool {
    let is_attached = if word.starts_with("--") { word.contains('=') } else { word.chars().count() > 2 };
    option.get_num_args().is_some_and(|count| count.min_values() > 0) && !is_attached
}

/// Returns the replacements of the option `word`, in order of preference.
fn replacements(word: &str) -> impl Iterator<Item = Replacement> {
    let name = long_name(word);
    OPTIONS.iter().filter(move |(spelling, _)| Some(*spelling) == name).map(|(_, replacement)| *replacement)
}

/// Returns `true` if `command` has the option, the argument or the name that `replacement` refers to.
fn applies(replacement: Replacement, command: &Command) -> bool {
    match replacement {
        Replacement::Option(name) | Replacement::Fixed(name, _) | Replacement::Milliseconds(name) => {
            command.get_arguments().any(|option| option.get_long() == Some(name))
        }
        Replacement::Positional(name) => command.get_positionals().any(|argument| {
            argument.get_value_names().is_some_and(|names| names.iter().any(|own| own.starts_with(name)))
        }),
        Replacement::Choice(choices) => {
            choices.iter().all(|(_, name)| applies(Replacement::Option(name), command))
        }
        Replacement::DefaultOf(name) => command.get_name() == name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_are_rewritten_to_the_standard_form() {
        for case in [
            " => ",
            "--help => --help",
            "help topic list => help topic list",
            "-b topic --json topic list => topic list -b topic --json",
            "-bhost topics --timeout=5 ls => topic list -bhost --timeout=5",
            "--json cluster => cluster --json",
            "-b host serve => serve -b host",
            "-b host topc list => topc -b host list",
            "topic -b host consume t --from-beginning => consume -b host t --from=beginning",
            "topic --topic list --partitions 3 --create => topic create --partitions 3 -- list",
            "topic alter t --delete retention.ms => topic alter t --delete retention.ms",
            "topic --delete retention.ms alter t => topic alter --delete retention.ms t",
            "group --delete a.b alter g => group alter --delete a.b g",
            "topic --topic t --delete retention.ms => topic --topic t --delete retention.ms",
            "topic --delete --topic t retention.ms => topic retention.ms --delete --topic t",
            "topic --remove retention.ms --topic t => topic --remove retention.ms --topic t",
            "topic --delete --topic t -b host --if-exists => topic delete -b host --if-exists -- t",
            "group --group g --delete => group delete -- g",
            "group --state --describe --group g => group describe -- g",
            "group seek g --to end => group reset --all-topics g --to-latest",
            "group seek g --to=start --topics t => group reset g --to-earliest --topic=t",
            "groups --reset-offsets --group g --topic t => group reset --dry-run --topic t -- g",
            "group --reset-offsets g --execute => group reset g --execute",
            "group describe --all-groups --timeout-ms 500 => group describe --timeout=500ms",
            "consume --topic=a --max-messages 1 --null --topic => consume --count=1 --null --topic -- a",
            "consume --topic --json => consume --topic",
            "consume -- --topic => consume -- --topic",
            "topic list --topic t => topic list --topic t",
        ] {
            let (given, expected) = case.split_once(" => ").unwrap();
            let words =
                |line: &str| ["ottla"].into_iter().chain(line.split_whitespace()).map(Into::into).collect();
            let given: Vec<OsString> = words(given);
            let expected: Vec<OsString> = words(expected);
            assert_eq!(standard_form(given), expected, "{case}");
        }
    }
}
