//! The rule that a user's bytes become text in `ottla_protocol::text` (docs/design/operations.md#text-input).

use crate::source::SourceFile;

/// The calls that read a file or standard input without regard to a byte order mark.
const CALLS: [&str; 4] = ["read_to_string(", "fs::read(", ".read_line(", "stdin().lines("];

/// The paths below `crates/` that may use them.
const EXCEPTIONS: [&str; 11] = [
    // The readers themselves.
    "security/src/text_file.rs",
    // Files of the operating system, whose path is not in the line of the call.
    "server/src/doctor/occupants.rs",
    "server/src/limits.rs",
    "migration/src/ensemble/relay.rs",
    // Data that Ottla has written.
    "config/src/ephemeral/directory.rs",
    "ottla/src/commands/reference.rs",
    "registry/src/workers/worker.rs",
    "sim/",
    // Answers that are typed at a prompt.
    "ottla/src/commands/change.rs",
    "ottla/src/commands/migrate/roll/operator.rs",
    "ottla/src/tools/acls.rs",
];

/// Returns one message for each such call in another file, unless it is in a test, or reads a file of the
/// operating system.
pub fn check(files: &[SourceFile]) -> Vec<String> {
    let mut violations = Vec::new();
    for SourceFile { path, text } in files.iter().filter(|file| file.path.ends_with(".rs")) {
        let Some(relative) = path.strip_prefix("crates/") else { continue };
        let is_excepted = EXCEPTIONS.iter().any(|exception| relative.starts_with(exception));
        if is_excepted || !relative.contains("/src/") || relative.contains("tests") {
            continue;
        }

        for (index, line) in text.lines().take_while(|line| *line != "mod tests {").enumerate() {
            let is_system_file = line.contains("\"/proc/") || line.contains("\"/etc/");
            if !is_system_file && CALLS.iter().any(|call| line.contains(call)) {
                violations.push(format!(
                    "{path}:{}: read text with `ottla_security::text_file` or `commands::stdin`",
                    index + 1
                ));
            }
        }
    }
    violations
}
