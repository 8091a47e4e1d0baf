//! The hook through which a planted bug replaces a production rule.
//!
//! A rule's function has one `planted_bug_hook!` line, and the rest of it is the production logic.
//! The faulty variants are in `quorum/planted.rs` and `partition/leader/planted.rs`.

/// Returns from the calling function with the result of a faulty variant, if that is `Some`.
///
/// A faulty variant returns `None` unless its bug is planted. Without the `planted-bugs` features that is
/// known at compile time, and the hook generates no code.
macro_rules! planted_bug_hook {
    ($faulty_variant:expr) => {
        if let Some(result) = $faulty_variant {
            return result;
        }
    };
}
