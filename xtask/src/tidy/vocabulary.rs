//! Words that the project does not use, and their standard replacements (docs/GLOSSARY.md).
//!
//! The list has only words without a standard meaning in this field, so every match is a violation. A line
//! that must quote such a word, for example from another program's output, carries the marker `tidy:allow`.

use crate::source::SourceFile;

/// Forms of a word or phrase, and the advice for replacing them.
const BANNED: &[(&[&str], &str)] = &[
    (&["whoever", "nobody", "somebody", "everybody", "anybody"], "name the actor: the client, the follower"),
    (&["reign", "reigns"], "use leader epoch or leadership"),
    (&["abdicate", "abdicates", "abdicated"], "use resign"),
    (&["take office", "takes office", "leave office", "leaves office"], "use become active, or resign"),
    (&["acquaintance", "acquaintances"], "use reachable broker"),
    (&["mend", "mends", "mended", "mending"], "use repair"),
    (&["anew"], "use again, rebuild or restart"),
    (&["patience"], "use timeout"),
    (&["leisure", "leisurely", "doze", "dozes"], "use think time"),
    (&["upkeep"], "use periodic tasks"),
    (&["chore", "chores"], "use task"),
    (&["folder", "folders"], "use directory or dir"),
    (&["doubtful", "doubted"], "use untrusted"),
    (&["borne out", "bear out", "bears out", "vouch", "vouches", "vouched"], "use validated"),
    (&["on its way", "on their way", "under way"], "use in flight, in progress or pending"),
    (&["let go of", "lets go of", "letting go of"], "use release, evict or close"),
    (&["power cut", "power cuts"], "use power loss"),
    (&["live through", "lives through", "lived through"], "use run or survive"),
];

/// Pronouns that stand in for an actor. Comments may use them only rarely.
pub const PRONOUNS: &[&str] = &["who", "whoever", "whom", "nobody", "somebody", "everybody", "anybody"];

/// Verbs of human speech. Comments may use them only rarely.
pub const SPEECH_VERBS: &[&str] = &[
    "say", "says", "said", "saying", "tell", "tells", "told", "telling", "ask", "asks", "asked", "asking",
    "hear", "hears", "heard", "hearing", "speak", "speaks", "spoke", "spoken", "speaking",
];

/// Words that open a question. A type's comment should open with a noun phrase instead.
pub const QUESTION_WORDS: &[&str] = &["what", "who", "whom", "whose", "how", "where", "when", "why", "which"];

const ALLOW_MARKER: &str = "tidy:allow";

/// Returns one message for each banned word in a file's name or text.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for SourceFile { path, text } in files.iter().filter(|file| !is_exempt(&file.path)) {
        for (_, phrase, advice) in find_banned(path) {
            violations.push(format!("{path}: rename the file, whose path has \"{phrase}\": {advice}"));
        }
        for (line, phrase, advice) in find_banned(text) {
            if !text.lines().nth(line - 1).is_some_and(|line| line.contains(ALLOW_MARKER)) {
                violations.push(format!("{path}:{line}: replace \"{phrase}\": {advice}"));
            }
        }
    }
    violations
}

fn is_exempt(path: &str) -> bool {
    ["docs/GLOSSARY.md", "xtask/src/tidy/vocabulary.rs"].contains(&path)
        || path.split('/').any(|part| matches!(part, "fixtures" | "golden"))
}

/// Returns the line, the phrase and the advice for every match.
fn find_banned(text: &str) -> Vec<(usize, &'static str, &'static str)> {
    let banned = BANNED.iter().flat_map(|(forms, advice)| forms.iter().map(move |form| (*form, *advice)));
    let flat = flatten(text);
    let mut found = Vec::new();

    // `joined` has spaces instead of line breaks, so that a phrase can span lines. A position in it is also
    // one in `flat`, which gives the line number.
    let joined = flat.replace('\n', " ");

    for (phrase, advice) in banned {
        let first = phrase.split(' ').next().unwrap_or(phrase);
        for (at, _) in joined.match_indices(first).filter(|(at, _)| joined[..*at].ends_with(' ')) {
            let mut words = joined[at..].split_whitespace();
            if phrase.split(' ').all(|word| words.next() == Some(word)) {
                found.push((flat[..at].matches('\n').count() + 1, phrase, advice));
            }
        }
    }

    found.sort_unstable();
    found
}

/// Converts text to lower-case words between spaces, splitting names at `_` and at camel case. Comment
/// markers and hyphens become spaces; other punctuation becomes a word of its own, so that it ends a phrase.
fn flatten(text: &str) -> String {
    let mut flat = String::from(" ");
    let mut previous = ' ';
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        let is_before_lowercase = characters.peek().is_some_and(char::is_ascii_lowercase);
        match character {
            'A'..='Z' if previous.is_ascii_lowercase() || is_before_lowercase => {
                flat.extend([' ', character.to_ascii_lowercase()]);
            }
            'A'..='Z' | 'a'..='z' | '\n' => flat.push(character.to_ascii_lowercase()),
            ' ' | '_' | '-' | '/' | '!' | '#' | '*' => flat.push(' '),
            _ => flat.push_str(" . "),
        }
        previous = character;
    }
    flat
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violations(path: &str, text: &str) -> Vec<String> {
        check(&[SourceFile::new(path, text)])
    }

    #[test]
    fn banned_word_is_found_in_names_comments_and_strings() {
        for text in ["CLIENT_PATIENCE", "struct OnItsWay;", "IOFolder", "# Nobody reads it.", "f(\"anew\")"] {
            assert_eq!(violations("a.py", text).len(), 1, "{text}");
        }
    }

    #[test]
    fn phrase_is_found_across_comment_lines() {
        assert_eq!(
            violations("a.rs", "\n/// A power\n/// cut."),
            ["a.rs:2: replace \"power cut\": use power loss"]
        );
    }

    #[test]
    fn banned_word_is_found_in_file_name() {
        assert!(violations("tests/power_cuts.rs", "")[0].contains("rename the file"));
    }

    #[test]
    fn longer_words_and_separate_sentences_are_accepted() {
        assert_eq!(violations("a.md", "Amend foreign, anchored placeholders. No power. Cut it."), [""; 0]);
    }

    #[test]
    fn glossary_fixtures_and_marked_lines_are_exempt() {
        for path in ["docs/GLOSSARY.md", "a/fixtures/README.md", "a/golden/b.java"] {
            assert_eq!(violations(path, "nobody"), [""; 0]);
        }
        assert_eq!(violations("a.py", "user = 'nobody'  # tidy:allow"), [""; 0]);
    }
}
