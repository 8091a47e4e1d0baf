//! The brokers' reports of records that are missing after a restore, and of stray directories. They are
//! events in the log.

use std::cell::RefCell;
use std::error::Error;
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Once;

use ottla_broker::log_event::LogEvent;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

use crate::workload::DRAFTS;

/// An event that a checker needs.
pub(super) enum Report {
    /// The partition of [`DRAFTS`] with this index lacks records, or has aborted a transaction.
    Loss(i32),
    /// The broker keeps this directory for the operator.
    Stray(PathBuf),
}

thread_local! {
    /// The reports that have not been taken. A seed runs on one thread.
    static REPORTS: RefCell<Vec<Report>> = const { RefCell::new(Vec::new()) };
}

/// Subscribes to the brokers' logs, and prints the lines that match `filter`. Only the first call in a
/// process has an effect.
pub fn subscribe(filter: Option<&str>) {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let has_event = filter_fn(|metadata| {
            *metadata.level() <= LevelFilter::WARN && metadata.fields().field("event").is_some()
        });
        let recorder = Recorder.with_filter(has_event.with_max_level_hint(LevelFilter::WARN));
        let printer = filter.map(|filter| {
            tracing_subscriber::fmt::layer().without_time().with_filter(EnvFilter::new(filter))
        });
        tracing_subscriber::registry().with(recorder).with(printer).init();
    });
}

/// Drops the reports that an earlier seed has left on this thread.
pub(crate) fn clear() {
    REPORTS.take();
}

/// Takes the reports of this thread.
pub(super) fn take() -> Vec<Report> {
    REPORTS.take()
}

struct Recorder;

impl<S: Subscriber> Layer<S> for Recorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut Self);
    }
}

impl Visit for Recorder {
    fn record_error(&mut self, _: &Field, value: &(dyn Error + 'static)) {
        let report = match value.downcast_ref() {
            Some(LogEvent::LostRecords(lost))
                if lost.topic == DRAFTS && lost.cause.contains("from the trash") =>
            {
                Report::Loss(lost.partition)
            }
            Some(LogEvent::StrayReplica { path, .. }) => Report::Stray(path.clone()),
            _ => return,
        };
        REPORTS.with_borrow_mut(|reports| reports.push(report));
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}
