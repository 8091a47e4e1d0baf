//! `ottla table`: starts, shows, stops and resumes the Iceberg tables of topics.

mod status;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use ottla_client::{ConfigChange, ConfigResource};
use ottla_metadata::config::tables::{COMMIT_INTERVAL_MS, MEMO, MODE, RESUME, TableMemo, TableMode};
use ottla_registry::Registry;
use ottla_registry::framing::Part;
use ottla_reports::Cluster;
use ottla_reports::format::{count, plural};
use ottla_reports::report::TableStop;
use ottla_reports::tables::{self, State, Table, Tables};
use serde_json::json;
use tokio::time::{Instant, sleep};

pub(super) use self::status::summary;
use super::explain::print_notice;
use super::lookup;
use super::output::{print, print_json};
use super::terminal::printable;
use crate::cli::{TableArgs, TableCommand, TableStartOptions};

/// Maximum time to wait until a change has taken effect.
const WAIT_MAX: Duration = Duration::from_secs(15);
/// Time after which a wait ends if the table is failing. A new topic or leader causes failures for a moment.
const FAILURE_WAIT: Duration = Duration::from_secs(5);
/// Time after which a wait prints its progress.
const QUIET_WAIT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs `ottla table`.
pub async fn run(args: TableArgs) -> anyhow::Result<ExitCode> {
    let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
    let commands = Commands { cluster: Cluster::new(client), is_json: args.output.json };

    let result = match &args.command {
        TableCommand::Start(options) => commands.start(options).await,
        TableCommand::Status { topic } => commands.status(topic.as_deref()).await,
        TableCommand::Stop { topic } => commands.stop(topic).await,
        TableCommand::Resume { topic, reread: true, .. } => commands.resume(topic, Some("--reread")).await,
        TableCommand::Resume { topic, skip: true, .. } => commands.resume(topic, Some("--skip")).await,
        TableCommand::Resume { topic, .. } => commands.resume(topic, None).await,
    };

    // The client is not closed, because that would wait for the responses to requests that timed out.
    result.map_err(super::explain_timeout)
}

struct Commands {
    cluster: Cluster,
    is_json: bool,
}

impl Commands {
    /// Starts the table of a topic or changes its settings, waits for the effect, and prints the table.
    async fn start(&self, options: &TableStartOptions) -> anyhow::Result<ExitCode> {
        let topic = &*options.topic;
        let before = self.load_topic(topic).await?;
        if let Err(reason) = &before.warehouse {
            bail!("cannot start the table of {topic}: {}", printable(reason));
        }

        // Without `--mode`, the table keeps its mode, also if it was turned off in the meantime.
        let old = before.get(topic);
        let old_mode = match old {
            Some(table) => Some(&*table.report.mode),
            None => self.last_mode(topic).await?.map(TableMode::name),
        };
        let mode = options.mode.as_deref().or(old_mode).unwrap_or(TableMode::Schema.name());
        let interval_ms = options.commit_interval.map(|span| span.0);

        let mut changes = vec![ConfigChange::set(MODE, mode)];
        changes
            .extend(interval_ms.map(|interval| ConfigChange::set(COMMIT_INTERVAL_MS, interval.to_string())));
        self.alter(topic, &changes).await?;

        // The command waits until the table has the new settings and has made its first commit. It does not
        // wait for a commit of a table that was already running, because that may be a whole interval away.
        let was_running = old.is_some_and(|table| table.state == State::Running);
        let is_done = |table: &Table| {
            let is_configured = table.report.mode == mode
                && interval_ms.is_none_or(|interval| interval == table.commit_interval_ms);
            let is_settled = match table.state {
                State::Running => was_running || has_first_commit(table),
                state => state == State::Stopped,
            };
            is_configured && (is_settled || options.no_wait)
        };
        let after = self.wait(topic, |table| table.is_some_and(is_done)).await?;

        if !self.is_json {
            let verb = if old.is_some() { "altered" } else { "started" };
            print(&format!("{verb} the table of {topic}\n\n"))?;
        }
        let exit = self.show_one(&after, topic)?;

        if old_mode.is_some_and(|old_mode| old_mode != mode) {
            eprintln!("note: the existing rows stay as they are; the mode {mode} applies to new ones");
        }
        if old_mode.is_none() && options.mode.is_none() && !self.has_subject(topic).await {
            eprintln!(
                "note: there is no subject {topic}-value, and values without a schema stay bytes in kafka_value; \
                 for JSON, run `ottla table start {topic} --mode json`; for subjects that are named after records, \
                 the topic needs confluent.value.subject.name.strategy"
            );
        }
        if after
            .get(topic)
            .is_some_and(|table| !table.state.is_problem() && !was_running && !has_first_commit(table))
        {
            eprintln!(
                "note: the first commit is still to come; `ottla table status {topic}` shows the progress"
            );
        }
        Ok(exit)
    }

    /// Returns the mode in which a table that is off was written.
    async fn last_mode(&self, topic: &str) -> anyhow::Result<Option<TableMode>> {
        let memos = self.cluster.admin().describe_topic_config(&[topic], MEMO).await?;
        let mode = memos.get(topic).and_then(|text| TableMemo::parse(text)).map(|memo| memo.mode);
        Ok(mode.filter(|mode| *mode != TableMode::Off))
    }

    /// Returns `false` only if the registry reports that the topic's values have no subject.
    async fn has_subject(&self, topic: &str) -> bool {
        Registry::of_cluster(&self.cluster).has_subject(&Part::Value.subject(topic)).await.unwrap_or(true)
    }

    async fn status(&self, topic: Option<&str>) -> anyhow::Result<ExitCode> {
        if let Some(topic) = topic {
            return self.show_one(&self.load_topic(topic).await?, topic);
        }

        let all = self.load(None).await?;
        if self.is_json {
            print_json(&serde_json::to_value(&all)?)?;
        } else {
            status::print_list(&all)?;
        }
        Ok(exit_code(&all))
    }

    /// Turns the table of `topic` off, and warns of the records that it lacks.
    async fn stop(&self, topic: &str) -> anyhow::Result<ExitCode> {
        let before = self.load_topic(topic).await?;
        let table = before.get(topic).ok_or_else(|| no_table(topic))?;
        let report = &table.report;

        self.alter(topic, &[ConfigChange::set(MODE, TableMode::Off.name())]).await?;
        self.wait(topic, |table| table.is_none()).await?;

        // The writer still commits the rows that it has read, unless its commits fail.
        let pending_count = if table.state == State::Running { report.pending_row_count } else { 0 };
        let unread_count = report.lag.map(|lag| lag.saturating_sub(pending_count));
        let location = report.contents.as_ref().and_then(|contents| contents.visible_location());
        if self.is_json {
            print_json(&json!({
                "topic": topic,
                "location": location,
                "pending_row_count": pending_count,
                "unread_offset_count": unread_count,
            }))?;
            return Ok(ExitCode::SUCCESS);
        }

        let place = location.unwrap_or("the warehouse");
        print(&format!("stopped the table of {topic}; it stays in {place}, with its rows\n"))?;
        if pending_count > 0 {
            print(&format!(
                "its broker still commits the {} that it has read\n",
                plural(pending_count, "row")
            ))?;
        }

        match unread_count {
            Some(0) => {}
            Some(count) => {
                eprintln!("warning: the table lacks up to {} of the topic", plural(count, "record"))
            }
            None => eprintln!("warning: it is unknown whether the table has all records of the topic"),
        }
        eprintln!(
            "note: `ottla table start {topic} --mode {}` continues it, but retention keeps running, and may delete \
             records before then",
            report.mode
        );
        Ok(ExitCode::SUCCESS)
    }

    /// Continues a table that has stopped. `flag`, such as `--skip`, selects one of the choices that the
    /// table's report offers. Without a valid choice, the error lists them.
    async fn resume(&self, topic: &str, flag: Option<&str>) -> anyhow::Result<ExitCode> {
        let before = self.load_topic(topic).await?;
        let table = before.get(topic).ok_or_else(|| no_table(topic))?;
        let Some(stop) = &table.report.stop else {
            bail!(
                "the table of {topic} waits for no decision: its state is {}\n  `ottla table status {topic}` shows \
                 the details.",
                table.state.name()
            );
        };

        let Some(option) = stop.options.iter().find(|option| Some(&*option.flag) == flag) else {
            return Err(missing_choice(topic, stop, flag));
        };
        self.alter(topic, &[ConfigChange::set(RESUME, &option.config_value)]).await?;

        // The table may stop again for another cause, which needs its own decision.
        let is_done = |table: &Table| match &table.report.stop {
            Some(next) => next.options.iter().all(|next| next.config_value != option.config_value),
            None => table.state == State::Running,
        };

        // The first commit has only the decision, and the second the rows that follow it.
        let commit_count = table.report.commit_count + 2;
        let has_rows = |table: &Table| {
            table.state != State::Running
                || table.report.lag == Some(0)
                || table.report.commit_count >= commit_count
        };
        let after =
            self.wait(topic, |table| table.is_some_and(|table| is_done(table) && has_rows(table))).await?;

        if !self.is_json {
            let is_resumed = after.get(topic).is_some_and(is_done);
            let verb = if is_resumed { "resumed" } else { "stored the decision for" };
            print(&format!("{verb} the table of {topic}: {}\n\n", option.effect))?;
        }
        self.show_one(&after, topic)
    }

    async fn load(&self, topic: Option<&str>) -> anyhow::Result<Tables> {
        tables::load(&self.cluster, topic).await.context("cannot describe the tables")
    }

    /// Errors: the topic does not exist.
    async fn load_topic(&self, topic: &str) -> anyhow::Result<Tables> {
        lookup::topic(self.cluster.client(), topic).await?;
        self.load(Some(topic)).await
    }

    async fn alter(&self, topic: &str, changes: &[ConfigChange]) -> anyhow::Result<()> {
        Ok(self.cluster.admin().alter_configs(&ConfigResource::Topic(topic.to_owned()), changes).await?)
    }

    /// Polls the table of `topic` until `is_done` accepts it, it keeps failing, or [`WAIT_MAX`] has passed.
    /// Returns the last result.
    async fn wait(&self, topic: &str, is_done: impl Fn(Option<&Table>) -> bool) -> anyhow::Result<Tables> {
        let started = Instant::now();

        loop {
            let tables = self.load(Some(topic)).await?;
            let table = tables.get(topic);

            let is_failing = table.is_some_and(|table| table.state == State::Failing);
            let timeout = if is_failing { FAILURE_WAIT } else { WAIT_MAX };
            if is_done(table) || started.elapsed() >= timeout {
                return Ok(tables);
            }

            if let Some(table) = table
                && started.elapsed() >= QUIET_WAIT
            {
                print_notice(&progress(table));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Prints the details of the table of `topic`. Errors: there is none.
    fn show_one(&self, tables: &Tables, topic: &str) -> anyhow::Result<ExitCode> {
        let table = tables.get(topic);

        if self.is_json {
            let mut json = serde_json::to_value(tables)?;
            json["queries"] = json!(table.and_then(|table| tables.queries(table)));
            print_json(&json)?;
        } else if let Some(table) = table {
            status::print_details(tables, table)?;
        }

        table.ok_or_else(|| no_table(topic))?;
        Ok(exit_code(tables))
    }
}

/// Returns the line that a wait prints, such as `the table is running, and has read 5 rows; its lag is 20`.
fn progress(table: &Table) -> String {
    let state = table.state.name();
    let rows = plural(table.report.pending_row_count, "row");

    match table.report.lag {
        Some(lag) => format!("the table is {state}, and has read {rows}; its lag is {}", count(lag)),
        None => format!("the table is {state}, and has read {rows}"),
    }
}

/// Returns `true` if the table's broker has made a commit, or has nothing to commit.
fn has_first_commit(table: &Table) -> bool {
    table.report.commit_count > 0 || table.report.lag == Some(0)
}

fn exit_code(tables: &Tables) -> ExitCode {
    let has_problem = tables.tables.iter().any(|table| table.state.is_problem());
    if has_problem { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

fn no_table(topic: &str) -> anyhow::Error {
    anyhow!("no table of {topic} is being written\n  `ottla table start {topic}` starts or continues one.")
}

/// Returns the error for a `flag` that is missing, or is no option of `stop`.
fn missing_choice(topic: &str, stop: &TableStop, flag: Option<&str>) -> anyhow::Error {
    let request = match flag {
        Some(flag) => format!("{flag} does not apply to that. Choose how it continues:"),
        None => "Choose how it continues:".to_owned(),
    };

    anyhow!(
        "the table of {topic} has stopped: {}\n  {request}\n{}",
        printable(&stop.reason),
        status::choices(topic, stop)
    )
}
