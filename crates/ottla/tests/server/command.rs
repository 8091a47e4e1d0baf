//! Runs the client commands of the `ottla` binary.

use std::io::Write;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use crate::harness::eventually;

/// The environment in which commands run, such as `OTTLA_COMMAND_CONFIG`.
#[derive(Clone, Default)]
pub struct Shell(Vec<(String, String)>);

impl Shell {
    /// Returns a copy with one more environment variable.
    pub fn with(&self, name: &str, value: impl std::fmt::Display) -> Self {
        Self(self.0.iter().cloned().chain([(name.to_owned(), value.to_string())]).collect())
    }

    /// Runs `ottla` with the words of `line`, and `input` as its standard input. Returns standard output
    /// followed by standard error, as an error if the command fails.
    pub fn run(&self, line: &str, input: &str) -> Result<String, String> {
        self.run_with_bytes(line, input.as_bytes())
    }

    /// Like [`Self::run`], for an input that need not be UTF-8.
    pub fn run_with_bytes(&self, line: &str, input: &[u8]) -> Result<String, String> {
        let mut command = self.command(line);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        // A command that fails early does not read its input.
        let _ = child.stdin.take().unwrap().write_all(input);
        let output = child.wait_with_output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        // The notices about slow operations depend on the machine's load.
        let text = text.split_inclusive('\n').filter(|line| !line.starts_with("waiting: ")).collect();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Starts `ottla` with the words of `line` and without input, and does not wait for it.
    pub fn spawn(&self, line: &str, stdout: Stdio) -> Process {
        let stderr = NamedTempFile::new().unwrap();
        let mut command = self.command(line);
        command.stdin(Stdio::null()).stdout(stdout).stderr(stderr.reopen().unwrap());
        Process { child: command.spawn().unwrap(), stderr }
    }

    /// Runs a command that must fail with a message that contains `expected`.
    #[track_caller]
    pub fn fails(&self, line: &str, expected: &str) {
        let error = self.run(line, "input\n").unwrap_err();
        assert!(error.contains(expected), "`{line}` failed without `{expected}`:\n{error}");
    }

    /// Repeats a command until it succeeds and prints `expected`, because brokers apply metadata changes
    /// asynchronously.
    pub async fn prints(&self, line: &str, input: &str, expected: &str) {
        let is_printed = async || {
            let result = self.run(line, input);
            eprintln!("{line}: {result:?}");
            result.ok().filter(|output| output.contains(expected))
        };
        eventually(&format!("`{line}` prints `{expected}`"), is_printed).await;
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ottla"));
        command.args(line.split_whitespace()).env_clear().envs(self.0.iter().cloned());
        command
    }
}

/// A command that runs in the background. Dropping it kills the process.
pub struct Process {
    child: Child,
    stderr: NamedTempFile,
}

impl Process {
    /// Returns what the command has printed to standard error so far.
    pub fn stderr(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.stderr.path()).unwrap()).into_owned()
    }

    /// Waits until standard error contains `expected`.
    pub async fn wait_for_stderr(&self, expected: &str) {
        let is_printed = async || self.stderr().contains(expected).then_some(());
        eventually(&format!("the command prints `{expected}`"), is_printed).await;
    }

    /// Sends `signal` to the process and returns without waiting.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    /// Waits for the process to exit. Returns `None` if a signal has killed it.
    pub async fn exit_code(&mut self) -> Option<i32> {
        eventually("the command exits", async || self.child.try_wait().unwrap()).await.code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("--- standard error of the command\n{}", self.stderr());
        }
    }
}
