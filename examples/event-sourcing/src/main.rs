//! The demo driver: it sends transfers to two banks, rebuilds the accounts in two ways, and compares both
//! with a ledger that does not use Kafka.

mod account;
mod bank;
mod state;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::ensure;
use clap::Parser;
use ottla_client::{Client, IsolationLevel};

use crate::bank::{Bank, Outcome, Transfer};
use crate::state::{State, Topics, read_to_end};

const ACCOUNTS: [&str; 6] = ["alice", "bob", "carol", "dave", "erin", "frank"];
const OPENING_BALANCE: u64 = 10_000;
const TRANSFER_COUNT: usize = 350;
/// Number of transfers between snapshots.
const SNAPSHOT_INTERVAL: usize = 100;
/// Number of transfers after which the other bank takes the next ones, without knowing the earlier ones.
const TURN_LENGTH: usize = 10;
/// Number of transfers after which a bank restarts. It lies between two snapshots.
const RESTART_AFTER: usize = 150;

/// Bank accounts as events: transfers in transactions, snapshots in a compacted topic, and replay.
#[derive(Parser)]
struct Options {
    /// Comma-separated list of bootstrap brokers
    #[arg(long, default_value = "localhost:9092", value_name = "HOST:PORT")]
    bootstrap_server: String,
}

/// A transfer, and whether the customer confirms it.
type Order = (Transfer, bool);

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match run(&Options::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run(options: &Options) -> anyhow::Result<()> {
    let builder = Client::builder(&options.bootstrap_server).unknown_topic_wait(Duration::from_secs(30));
    let client = builder.connect().await?;
    let suffix = format!("{:08x}", RandomState::new().hash_one(()) as u32);
    let topics = Topics {
        events: format!("account-events-{suffix}"),
        snapshots: format!("account-snapshots-{suffix}"),
    };
    Bank::create_topics(&client, &topics).await?;
    println!("Created {} and {}", topics.events, topics.snapshots);

    let orders = generate_orders();
    let mut banks =
        [Bank::open(&client, &topics, "east").await?, Bank::open(&client, &topics, "west").await?];
    let ledger = Ledger::of(&orders);
    let outcomes = run_banks(&client, &topics, &mut banks, &orders).await?;
    verify(&client, &topics, &ledger, &outcomes, banks.iter().map(|bank| bank.discarded_count).sum()).await?;
    race(banks, ledger.balances["alice"]).await?;
    client.close().await;
    Ok(())
}

/// Returns the same pseudorandom orders in every run.
fn generate_orders() -> Vec<Order> {
    let mut seed = 1u64;
    let mut below = |bound: usize| {
        seed = seed * 48_271 % 2_147_483_647;
        seed as usize % bound
    };
    let order = |_| {
        let from = below(ACCOUNTS.len());
        let to = (from + 1 + below(ACCOUNTS.len() - 1)) % ACCOUNTS.len();
        let amount = 1 + below(6_000) as u64;
        (Transfer { from: ACCOUNTS[from], to: ACCOUNTS[to], amount }, below(10) != 0)
    };
    (0..TRANSFER_COUNT).map(order).collect()
}

async fn run_banks(
    client: &Client,
    topics: &Topics,
    banks: &mut [Bank; 2],
    orders: &[Order],
) -> anyhow::Result<Vec<Outcome>> {
    for name in ACCOUNTS {
        banks[0].open_account(name, OPENING_BALANCE).await?;
    }
    println!("Opened {} accounts with {OPENING_BALANCE} cents each", ACCOUNTS.len());
    let mut outcomes = Vec::new();
    for &(transfer, is_confirmed) in orders {
        let bank = &mut banks[outcomes.len() / TURN_LENGTH % 2];
        outcomes.push(bank.transfer(transfer, is_confirmed).await?);
        if outcomes.len().is_multiple_of(SNAPSHOT_INTERVAL) {
            bank.snapshot().await?;
            println!("{}; wrote a snapshot", summarize(&outcomes));
        }
        if outcomes.len() == RESTART_AFTER {
            let old = std::mem::replace(bank, Bank::open(client, topics, "east").await?);
            bank.conflict_count = old.conflict_count;
            bank.discarded_count = old.discarded_count;
            old.close().await;
            println!("{}; restarted a bank", summarize(&outcomes));
        }
    }
    println!("{}", summarize(&outcomes));
    let conflicts: usize = banks.iter().map(|bank| bank.conflict_count).sum();
    ensure!(conflicts > 0, "the banks have never conflicted");
    println!("The broker rejected {conflicts} decisions of a bank that had missed the other's events");
    Ok(outcomes)
}

/// Lets both banks spend the whole `balance` of one account at the same time.
async fn race([mut east, mut west]: [Bank; 2], balance: u64) -> anyhow::Result<()> {
    tokio::try_join!(east.catch_up(), west.catch_up())?;
    let spend = |to| Transfer { from: "alice", to, amount: balance };
    let outcomes = tokio::try_join!(east.transfer(spend("bob"), true), west.transfer(spend("carol"), true))?;
    tokio::join!(east.close(), west.close());
    ensure!(
        count(&[outcomes.0, outcomes.1], Outcome::Committed) == 1,
        "the race has ended with {outcomes:?}"
    );
    println!("Verified: both banks tried to spend all of alice's money at once, and exactly one did");
    Ok(())
}

fn count(outcomes: &[Outcome], wanted: Outcome) -> usize {
    outcomes.iter().filter(|&&outcome| outcome == wanted).count()
}

fn summarize(outcomes: &[Outcome]) -> String {
    let [committed, aborted, rejected] =
        [Outcome::Committed, Outcome::Aborted, Outcome::InsufficientFunds].map(|it| count(outcomes, it));
    let total = outcomes.len();
    format!("{total} transfers: {committed} committed, {aborted} aborted, {rejected} with insufficient funds")
}

/// The expected result, computed from the orders alone.
struct Ledger {
    balances: BTreeMap<&'static str, u64>,
    outcomes: Vec<Outcome>,
}

impl Ledger {
    fn of(orders: &[Order]) -> Self {
        let mut balances = BTreeMap::from(ACCOUNTS.map(|name| (name, OPENING_BALANCE)));
        let book = |&(Transfer { from, to, amount }, is_confirmed): &Order| {
            if balances[from] < amount {
                return Outcome::InsufficientFunds;
            }
            if !is_confirmed {
                return Outcome::Aborted;
            }
            *balances.entry(from).or_default() -= amount;
            *balances.entry(to).or_default() += amount;
            Outcome::Committed
        };
        let outcomes = orders.iter().map(book).collect();
        Self { balances, outcomes }
    }
}

async fn verify(
    client: &Client,
    topics: &Topics,
    ledger: &Ledger,
    outcomes: &[Outcome],
    discarded_count: usize,
) -> anyhow::Result<()> {
    let stored = read_to_end(
        client,
        &topics.events,
        &mut BTreeMap::new(),
        IsolationLevel::ReadUncommitted,
        |_| Ok(()),
    )
    .await?;
    let mut replayed = State::default();
    let committed = replayed.catch_up(client, topics).await?;
    println!("Full replay: applied {committed} of {stored} stored events; the others are aborted");
    let mut restored = State::from_snapshot(client, topics).await?;
    let loaded = restored.accounts.len();
    let tail = restored.catch_up(client, topics).await?;
    println!("Snapshot and tail: loaded {loaded} accounts, applied {tail} events\n");

    println!("{:<8}{:>8}{:>13}{:>19}", "account", "ledger", "full replay", "snapshot and tail");
    for (name, expected) in &ledger.balances {
        let [replayed, restored] = [&replayed, &restored]
            .map(|state| state.accounts.get(*name).map_or("-".to_owned(), |it| it.balance.to_string()));
        println!("{name:<8}{expected:>8}{replayed:>13}{restored:>19}");
    }
    for state in [&replayed, &restored] {
        let balances = state.accounts.iter().map(|(name, account)| (name.as_str(), account.balance));
        ensure!(
            balances.collect::<BTreeMap<_, _>>() == ledger.balances,
            "the balances differ from the ledger"
        );
    }
    for (index, (actual, expected)) in outcomes.iter().zip(&ledger.outcomes).enumerate() {
        ensure!(actual == expected, "transfer {index} is {actual:?}, but {expected:?} in the ledger");
    }
    let after_snapshot = &ledger.outcomes[TRANSFER_COUNT / SNAPSHOT_INTERVAL * SNAPSHOT_INTERVAL..];
    let expected_committed = ACCOUNTS.len() + 2 * count(&ledger.outcomes, Outcome::Committed);
    for (name, actual, expected) in [
        ("committed", committed, expected_committed),
        (
            "stored",
            stored,
            expected_committed + discarded_count + 2 * count(&ledger.outcomes, Outcome::Aborted),
        ),
        ("tail", tail, 2 * count(after_snapshot, Outcome::Committed)),
    ] {
        ensure!(actual == expected, "found {actual} {name} events, but the ledger implies {expected}");
    }
    println!("\nVerified: both rebuilt states and all {TRANSFER_COUNT} outcomes equal an independent ledger");
    Ok(())
}
