//! The check of the width of Rust comments.

use crate::source::{Kind, SourceFile, tokenize};

/// Maximum width of a line with a comment, in characters. It is rustfmt's `max_width`, which rustfmt does not
/// apply to comments.
const WIDTH_MAX: usize = 110;

/// Returns one message for each comment line that is too wide.
pub fn check_width(files: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for file in files.iter().filter(|file| file.is_rust()) {
        let widths: Vec<usize> = file.text.lines().map(|line| line.chars().count()).collect();
        for token in tokenize(&file.text).iter().filter(|token| token.kind == Kind::Comment) {
            let lines = token.line..token.line + token.text.lines().count();
            for line in lines.filter(|line| widths[line - 1] > WIDTH_MAX) {
                violations.push(format!("{}:{line}: wrap this comment at {WIDTH_MAX} columns", file.path));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comment_wider_than_limit_is_rejected() {
        let fits = "─".repeat(WIDTH_MAX - 3);
        let wide = "x".repeat(WIDTH_MAX);
        let text = format!("// {fits}\n// {fits}x\nf(\"// {wide}\");\nf(); // {fits}\n");
        assert_eq!(
            check_width(&[SourceFile::new("a.rs", text)]),
            [2, 4].map(|line| format!("a.rs:{line}: wrap this comment at 110 columns"))
        );
    }
}
