//! Logs, metrics, health probes and the console.

mod clients;
mod connections;
mod console;
mod groups;
mod health;
mod hostile;
mod http;
mod login;
mod logs;
mod metrics;
mod partitions;
mod records;
mod topics;
