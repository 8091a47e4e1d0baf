//! The operator's part of a roll: the commands that stop and start a node, or prompts in their place.

use std::io::{self, IsTerminal};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::LocalBoxFuture;
use ottla_operations::migrate::roll::{Action, Operator, describe};
use ottla_operations::migrate::survey::Node;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::time::{Instant, sleep};

use crate::cli::migrate::roll::RollOptions;
use crate::commands::consume::signals::Signals;

const HOST_VARIABLE: &str = "ROLL_NODE_HOST";
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The operator of `ottla migrate roll`.
pub struct CommandLine<'a> {
    /// The options of the command, with the templates of `--stop` and `--start`.
    pub options: &'a RollOptions,
    /// The signals that interrupt the roll.
    pub signals: Signals,
}

impl Operator for CommandLine<'_> {
    fn perform<'a>(
        &'a mut self,
        action: Action,
        node: &'a Node,
        program: &'a str,
    ) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        Box::pin(async move {
            let (name, verb, command) = match action {
                Action::Stop => ("stop", "Stop", &self.options.stop),
                Action::Start => ("start", "Start", &self.options.start),
            };
            let Some(command) = command else {
                return prompt(&format!("{verb} {program} on {} now", describe(node)), &mut self.signals)
                    .await;
            };

            let result = run(command, node, self.options.step_timeout.0, &mut self.signals).await;
            result.with_context(|| format!("the {name} command failed for node {}", node.id))?;
            ensure!(!self.signals.has_received, "interrupted after the {name} command for node {}", node.id);
            Ok(())
        })
    }

    fn interruption(&mut self) -> LocalBoxFuture<'_, ()> {
        Box::pin(self.signals.receive())
    }

    fn report(&self, line: &str) {
        super::report(self.options, line);
    }

    fn report_wait(&self, condition: &str, reason: &str) {
        eprintln!("waiting: until {condition}: {reason}");
    }
}

/// Returns `template` with the placeholders of `node` replaced. `${id}` and `${host}` belong to the shell.
///
/// Errors: the command needs the host, which is unknown or is not a plain name or address. A host comes from
/// the network, and no quoting is safe in every context, such as the argument of `ssh`.
pub fn expand(template: &str, node: &Node) -> anyhow::Result<String> {
    let id = node.id;
    let mut line = String::new();
    let mut rest = template;

    let host = || {
        let host = node.host().with_context(|| {
            format!(
                "the host of node {id} is unknown\n  Kafka 3 does not list a broker that is down. Start it \
                 by hand, or use commands that need only {{id}}."
            )
        })?;
        ensure!(
            is_plain(host),
            "node {id} advertises the host {host:?}, which is not safe in a shell command"
        );
        Ok(host)
    };

    // The command gets the host in a variable too. If it uses that variable, the host must be valid.
    if template.contains(HOST_VARIABLE) {
        host()?;
    }

    while let Some(character) = rest.chars().next() {
        let is_placeholder = |name: &str| rest.starts_with(name) && !line.ends_with('$');
        let (value, length) = if is_placeholder("{id}") {
            (id.to_string(), "{id}".len())
        } else if is_placeholder("{host}") {
            (host()?.to_owned(), "{host}".len())
        } else {
            (character.to_string(), character.len_utf8())
        };
        line += &value;
        rest = &rest[length..];
    }
    Ok(line)
}

/// Runs the command `template` for `node`. Its output goes to standard error.
///
/// It has its own process group, so that Ctrl-C ends neither a shutdown halfway nor a node that it has
/// started in the background. The first of `signals` is only recorded.
///
/// Errors: the command fails, or is killed after `timeout` or a second signal.
async fn run(template: &str, node: &Node, timeout: Duration, signals: &mut Signals) -> anyhow::Result<()> {
    let mut child = Command::new("sh")
        .args(["-c", &expand(template, node)?])
        .env("ROLL_NODE_ID", node.id.to_string())
        .env(HOST_VARIABLE, node.host().filter(|host| is_plain(host)).unwrap_or_default())
        .env("ROLL_NODE_ROLES", node.roles())
        .stdin(Stdio::null())
        .stdout(io::stderr())
        .process_group(0)
        .spawn()
        .context("cannot run sh")?;

    let started = Instant::now();
    let reason = loop {
        if let Some(status) = child.try_wait()? {
            ensure!(status.success(), "{status}");
            return Ok(());
        }
        if started.elapsed() > timeout {
            break format!("it did not end within {timeout:?} (--step-timeout)");
        }

        let was_interrupted = signals.has_received;
        tokio::select! {
            () = sleep(EXIT_POLL_INTERVAL) => {}
            () = signals.receive() => {
                if was_interrupted {
                    break "it was interrupted".to_owned();
                }
                eprintln!("interrupted: waiting for the command to end; interrupt again to kill it");
            }
        }
    };

    // A process of another user, such as one under sudo, cannot be killed, so there is no wait for the exit.
    let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
    let _ = child.try_wait();
    bail!(reason)
}

/// Returns `true` if there is a terminal for [`prompt`].
pub fn can_prompt() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Prints `instruction`, and waits for the Enter key.
///
/// Errors: the input ends, or one of `signals` arrives.
async fn prompt(instruction: &str, signals: &mut Signals) -> anyhow::Result<()> {
    eprintln!("{instruction}, then press Enter.");
    tokio::select! {
        read = tokio::task::spawn_blocking(|| io::stdin().read_line(&mut String::new())) => {
            ensure!(read?? > 0, "the input has ended");
            Ok(())
        }
        () = signals.receive() => bail!("interrupted"),
    }
}

/// Returns `true` if `host` has no meaning to a shell, and cannot be taken for an option.
fn is_plain(host: &str) -> bool {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || ".-_:".contains(character);
    !host.is_empty() && !host.starts_with('-') && host.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use ottla_client::Address;
    use ottla_protocol::types::BrokerId;

    use super::*;

    fn check(template: &str, host: Option<&str>) -> Option<String> {
        let address = host.map(|host| Address::new(host, 9092));
        expand(template, &Node { address, ..Node::new(BrokerId(7)) }).ok()
    }

    #[test]
    fn placeholders_are_replaced_but_shell_variables_are_not() {
        assert_eq!(check("ssh {host} é{id} ${id} {x}", Some("a-1.b")).unwrap(), "ssh a-1.b é7 ${id} {x}");
        assert_eq!(check("{host}", Some("fe80::1")).unwrap(), "fe80::1");
    }

    #[test]
    fn unsafe_or_unknown_host_is_rejected_if_the_command_needs_it() {
        let hosts = ["a;reboot", "$(id)", "`id`", "a b", "a'", "a\n", "-oProxyCommand", "*", "{id}", ""];
        for host in hosts.map(Some).into_iter().chain([None]) {
            assert_eq!(check("ssh {host} true", host), None);
            assert_eq!(check("ssh $ROLL_NODE_HOST true", host), None);
            assert_eq!(check("stop {id}", host).unwrap(), "stop 7");
        }
    }
}
