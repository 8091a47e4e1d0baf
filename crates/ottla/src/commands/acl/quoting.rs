//! The quoting of text that clients have chosen, for a script that sh, bash, zsh or fish runs.

use crate::commands::terminal;

/// Returns `text` as one word of a shell. Control characters are replaced, as in [`terminal::printable`].
pub(super) fn quote(text: &str) -> String {
    let text = terminal::printable(text);
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "._-@".contains(character);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.into_owned();
    }

    let mut word = String::from("'");
    for character in text.chars() {
        match character {
            // Within quotes, a backslash is an escape in fish and in no other shell. Outside, it is in all.
            '\'' | '\\' => word.extend(['\'', '\\', character, '\'']),
            _ => word.push(character),
        }
    }
    word + "'"
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn shell_reads_each_word_as_its_text() {
        let texts =
            ["a", "prüfung", "a|b+c", "$(id) `id`", "a'b", r"a\';id;'", "\\", "#x", "=x", "~", "a*", ""];
        let script = format!("printf '%s\\n' {}", texts.map(quote).join(" "));

        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap().lines().collect::<Vec<_>>(), texts);
    }

    #[test]
    fn no_backslash_and_no_line_break_is_within_quotes() {
        assert_eq!(quote("a\\b\nc"), r"'a'\\'b'\\'u000ac'");
    }
}
