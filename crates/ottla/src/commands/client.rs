//! `ottla client`: lists the clients of all brokers, with their recent errors.

use std::io::{self, Write};
use std::process::ExitCode;

use ottla_reports::clients::{self, ClientError, ClientList};
use ottla_reports::report::ClientsQuery;
use ottla_reports::{Cluster, format};

use super::listing::{explain_denial, report_unavailable};
use super::output::{align_right, print_json, print_table, table};
use super::terminal;
use crate::cli::{ClientArgs, ClientCommand};

/// Runs `ottla client`.
pub async fn run(args: ClientArgs) -> anyhow::Result<ExitCode> {
    let ClientCommand::List { filter, internal } = args.command;
    let query =
        ClientsQuery { filter: filter.unwrap_or_default(), includes_internal: internal, limit: usize::MAX };

    let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
    let result = clients::list(&Cluster::new(client.clone()), &query).await;
    super::close(&client).await;
    let list = result.map_err(|error| explain_denial("clients", error))?;

    if args.output.json {
        print_json(&serde_json::to_value(&list)?)?;
    } else {
        print_clients(&list)?;
        print_errors(&list.errors)?;
    }
    Ok(report_unavailable("clients", &list.unavailable))
}

fn print_clients(list: &ClientList) -> io::Result<()> {
    let mut table = table(&[
        "CLIENT-ID",
        "PRINCIPAL",
        "HOST",
        "LIBRARY",
        "CONNECTIONS",
        "REQUESTS",
        "SENT",
        "RECEIVED",
        "THROTTLED",
    ]);
    for client in &list.items {
        let throttled = client.throttling.as_ref().map(|throttling| format::percent(throttling.ratio));
        table.add_row([
            or_dash(&client.client_id),
            &client.principal,
            &client.host,
            client.software.as_deref().unwrap_or("-"),
            &client.connection_count.to_string(),
            &format::rate(client.request_rate),
            &format::byte_rate(client.bytes_in_rate),
            &format::byte_rate(client.bytes_out_rate),
            throttled.as_deref().unwrap_or("-"),
        ]);
    }
    align_right(&mut table, &[4, 5, 6, 7, 8]);
    print_table(&table)?;

    if list.total > list.items.len() {
        writeln!(
            terminal::stdout(),
            "There are at least {} clients. Filter to find the others.",
            list.total
        )?;
    }
    Ok(())
}

fn print_errors(errors: &[ClientError]) -> io::Result<()> {
    if errors.is_empty() {
        return Ok(());
    }

    let mut table = table(&["CLIENT-ID", "PRINCIPAL", "HOST", "COUNT", "LATEST", "ERROR", "DETAIL"]);
    for error in errors {
        let age_seconds = (format::now().saturating_sub(error.last_at) / 1000).max(1);
        table.add_row([
            or_dash(&error.client_id),
            or_dash(&error.principal),
            or_dash(&error.host),
            &error.count.to_string(),
            &format!("{} ago", format::duration(age_seconds as f64)),
            &error.error,
            &error.detail,
        ]);
    }
    align_right(&mut table, &[3, 4]);

    writeln!(terminal::stdout(), "\nRecent errors:")?;
    print_table(&table)
}

fn or_dash(name: &str) -> &str {
    if name.is_empty() { "-" } else { name }
}
