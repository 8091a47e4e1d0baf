//! `ottla txn`: lists and describes transactions, and finds and aborts hanging ones.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{anyhow, bail};
use ottla_client::{
    Admin, Error, HangingTransaction, TopicPartition, TransactionDescription, TransactionFilter,
};
use ottla_protocol::types::{Offset, ProducerId};
use ottla_reports::format::counted;
use ottla_reports::json::{OpenTransaction, Transaction, TransactionListing};
use serde_json::json;

use super::explain::print_error;
use super::output::{align_right, error_json, print_json, print_table, table};
use super::time::format_rfc3339;
use super::{listing, lookup};
use crate::cli::{Confirmation, TxnArgs, TxnCommand};
use crate::commands::terminal;

/// Runs `ottla txn`.
pub async fn run(args: TxnArgs) -> anyhow::Result<ExitCode> {
    let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
    let transactions = Transactions { admin: client.admin(), is_json: args.output.json };
    let result = transactions.run(args.command).await;
    super::close(&client).await;
    result
}

struct Transactions {
    admin: Admin,
    is_json: bool,
}

impl Transactions {
    async fn run(&self, command: TxnCommand) -> anyhow::Result<ExitCode> {
        match command {
            TxnCommand::List { state, producer_id, longer_than, pattern } => {
                let filter = TransactionFilter {
                    states: state,
                    producer_ids: producer_id.into_iter().map(ProducerId).collect(),
                    longer_than: longer_than.map(|seconds| seconds.0),
                    pattern,
                };
                self.list(&filter).await
            }
            TxnCommand::Describe { ids } => self.describe(&ids).await,
            TxnCommand::FindHanging { topics, partition, older_than } => {
                self.find_hanging(&topics, partition, older_than.0).await
            }
            TxnCommand::Terminate { id, confirmation } => self.terminate(&id, confirmation).await,
            TxnCommand::Abort { topic, partition, start_offset, confirmation } => {
                lookup::partitions(self.admin.client(), &topic, &[partition]).await?;
                self.abort(TopicPartition::new(topic.as_str(), partition), Offset(start_offset), confirmation)
                    .await
            }
        }
    }

    async fn list(&self, filter: &TransactionFilter) -> anyhow::Result<ExitCode> {
        let (listed, exit) = listing::transactions(self.admin.client(), filter).await?.report();
        if self.is_json {
            print_json(&listed.iter().map(|listed| json!(TransactionListing::from(listed))).collect())?;
            return Ok(exit);
        }

        let mut table = table(&["TRANSACTIONAL ID", "STATE", "PRODUCER", "COORDINATOR"]);
        for transaction in listed {
            table.add_row([
                transaction.transactional_id,
                transaction.state,
                transaction.producer_id.to_string(),
                transaction.coordinator.to_string(),
            ]);
        }
        align_right(&mut table, &[2, 3]);
        print_table(&table)?;
        Ok(exit)
    }

    async fn describe(&self, ids: &[String]) -> anyhow::Result<ExitCode> {
        let mut list = Vec::new();
        let mut exit = ExitCode::SUCCESS;
        for (index, id) in ids.iter().enumerate() {
            match self.admin.describe_transaction(id).await {
                Ok(described) if self.is_json => list.push(json!(Transaction::from(&described))),
                Ok(described) => {
                    if index > 0 {
                        writeln!(terminal::stdout())?;
                    }
                    describe_text(&described)?;
                }
                Err(error) => {
                    exit = ExitCode::FAILURE;
                    list.push(json!({ "transactional_id": id, "error": error_json(&error) }));
                    print_error(lookup::transaction_error(self.admin.client(), id, error).await);
                }
            }
        }

        if self.is_json {
            print_json(&list.into())?;
        }
        Ok(exit)
    }

    async fn find_hanging(
        &self,
        topics: &[String],
        partition: Option<i32>,
        older_than: Duration,
    ) -> anyhow::Result<ExitCode> {
        let (partitions, exit) = self.partitions(topics, partition).await?;

        // Without its coordinator, a transaction in progress would look like a hanging one.
        listing::check_transaction_coordinators(self.admin.client()).await?;
        let found = self.admin.find_hanging_transactions(&partitions, older_than).await?;

        if self.is_json {
            print_json(&found.iter().map(|hanging| json!(OpenTransaction::from(hanging))).collect())?;
            return Ok(exit);
        }
        if found.is_empty() {
            let count = partitions.len();
            writeln!(terminal::stdout(), "no hanging transactions on {}", counted(count, "partition"))?;
            return Ok(exit);
        }

        let mut table = table(&[
            "TOPIC",
            "PARTITION",
            "START OFFSET",
            "PRODUCER",
            "EPOCH",
            "COORDINATOR EPOCH",
            "LAST RECORD",
        ]);
        for HangingTransaction { partition, producer, start_offset } in found {
            table.add_row([
                partition.topic.to_string(),
                partition.partition.to_string(),
                start_offset.to_string(),
                producer.producer_id.to_string(),
                producer.producer_epoch.to_string(),
                producer.coordinator_epoch.map_or_else(|| "none".to_owned(), |epoch| epoch.to_string()),
                format_rfc3339(producer.last_timestamp.0),
            ]);
        }
        align_right(&mut table, &[1, 2, 3, 4, 5]);
        print_table(&table)?;
        Ok(exit)
    }

    /// Returns the partitions of `topics` (of all topics if empty), optionally restricted to one index. Those
    /// without a leader are reported instead, and make the exit code a failure.
    async fn partitions(
        &self,
        topics: &[String],
        index: Option<i32>,
    ) -> anyhow::Result<(Vec<TopicPartition>, ExitCode)> {
        let client = self.admin.client();
        let mut names = topics.to_vec();
        if names.is_empty() {
            names.extend(self.admin.list_topics().await?.iter().map(|topic| topic.name.to_string()));
        }

        let mut all = Vec::new();
        for name in &names {
            all.extend(lookup::partitions(client, name, index.as_slice()).await?);
        }

        let cluster = client.cluster();
        let (led, offline): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|key| cluster.leader(&key.topic, key.partition).is_some());
        let Some(first) = offline.first() else { return Ok((led, ExitCode::SUCCESS)) };

        let error = Error::NoLeader { topic: first.topic.to_string(), partition: first.partition };
        print_error(anyhow!(error).context(format!("cannot search {}", counted(offline.len(), "partition"))));
        Ok((led, ExitCode::FAILURE))
    }

    /// Fences the producer of the transactional id `id`, which aborts its transaction if that is ongoing.
    async fn terminate(&self, id: &str, confirmation: Confirmation) -> anyhow::Result<ExitCode> {
        let (mode, described) = match self.admin.describe_transaction(id).await {
            Ok(described) => (confirmation.mode, described),
            Err(error) => return Err(lookup::transaction_error(self.admin.client(), id, error).await),
        };

        let partitions = counted(described.partitions.len(), "partition");
        confirmation.confirm(&format!(
            "Fence the producer of {id}, whose transaction is {} in {partitions}?",
            described.state
        ))?;
        if !mode.is_dry_run {
            self.admin.terminate_transaction(id).await?;
        }

        if self.is_json {
            print_json(&json!(Transaction::from(&described)))?;
        } else {
            let outcome = match described.state.as_str() {
                "Ongoing" => format!("{} its transaction in {partitions}", mode.select("aborted", "abort")),
                state => format!("{} its last transaction as it is: {state}", mode.select("left", "leave")),
            };
            let done = mode.select("fenced", "would fence");
            writeln!(terminal::stdout(), "{done} the producer of {id}, and {outcome}")?;
        }

        mode.finish();
        Ok(ExitCode::SUCCESS)
    }

    /// Fails unless the transaction is hanging. Aborting a transaction that its coordinator knows would break
    /// its atomicity: this partition would get an abort marker, while its other partitions could still
    /// commit.
    async fn check_hanging(&self, partition: &TopicPartition, start_offset: Offset) -> anyhow::Result<()> {
        let producer = self.admin.find_open_transaction(partition, start_offset).await?;
        listing::check_transaction_coordinators(self.admin.client()).await?;

        if !self.admin.is_hanging(partition, &producer).await? {
            let filter = TransactionFilter { producer_ids: vec![producer.producer_id], ..Default::default() };
            let listed = self.admin.list_transactions(&filter).await?;
            let id = listed.first().map_or("ID", |listed| &listed.transactional_id);
            bail!(
                "the transaction is not hanging: its coordinator knows it, and its other partitions could still \
                 commit\n  To end all of it, run `ottla txn terminate {id}`."
            );
        }
        Ok(())
    }

    /// Writes an abort marker for the hanging transaction that starts at `start_offset`, after a
    /// confirmation.
    async fn abort(
        &self,
        partition: TopicPartition,
        start_offset: Offset,
        confirmation: Confirmation,
    ) -> anyhow::Result<ExitCode> {
        let mode = confirmation.mode;
        self.check_hanging(&partition, start_offset).await?;
        confirmation.confirm(&format!(
            "Abort the hanging transaction on {partition}? Its records are then never committed."
        ))?;

        let producer = if mode.is_dry_run {
            self.admin.find_open_transaction(&partition, start_offset).await?
        } else {
            self.admin.abort_transaction(&partition, start_offset).await?
        };

        if self.is_json {
            print_json(&json!(OpenTransaction::from(&HangingTransaction {
                partition,
                producer,
                start_offset
            })))?;
        } else {
            let done = mode.select("aborted", "would abort");
            let producer_id = producer.producer_id;
            writeln!(
                terminal::stdout(),
                "{done} the transaction of producer {producer_id} on {partition} since offset {start_offset}"
            )?;
        }

        mode.finish();
        Ok(ExitCode::SUCCESS)
    }
}

fn describe_text(transaction: &TransactionDescription) -> std::io::Result<()> {
    let mut out = terminal::stdout();
    let started = transaction.started.map_or_else(|| "never".to_owned(), |at| format_rfc3339(at.0));
    writeln!(out, "{} ({})", terminal::printable(&transaction.transactional_id), transaction.state)?;
    writeln!(out, "  producer     {} epoch {}", transaction.producer_id, transaction.producer_epoch)?;
    writeln!(out, "  coordinator  {}", transaction.coordinator)?;
    writeln!(out, "  timeout      {}", ottla_reports::format::duration(transaction.timeout.as_secs_f64()))?;
    writeln!(out, "  started      {started}")?;
    for partition in &transaction.partitions {
        writeln!(out, "  partition    {partition}")?;
    }
    Ok(())
}
