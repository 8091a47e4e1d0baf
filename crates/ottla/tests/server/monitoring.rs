//! Logs, metrics, health probes and the console.

mod groups;
mod http;
mod login;
mod logs;
mod metrics;
