//! Checks that the reference pages match the tables in the code.

#[expect(dead_code, reason = "its main function writes the pages")]
#[path = "../../examples/reference_docs.rs"]
mod reference_docs;

#[test]
fn reference_pages_are_up_to_date() {
    for (path, text) in reference_docs::pages() {
        let written = std::fs::read_to_string(reference_docs::file(path)).unwrap_or_default();
        assert!(written == text, "{path} is out of date: run `cargo xtask docs`");
    }
}
