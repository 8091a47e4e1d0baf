//! Logs, metrics, health probes and the console.

mod clients;
mod groups;
mod health;
mod http;
mod http;
mod login;
mod login;
mod logs;
mod logs;
mod metrics;
mod partitions;
