//! The `ottla` binary. Its code is in the library of the same name.

fn main() -> std::process::ExitCode {
    ottla::run()
}
