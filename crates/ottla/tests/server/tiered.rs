//! Tiered storage on a directory and on a real S3 server.
//!
//! The name of a test that needs the server starts with `s3_`, so that `cargo xtask test` leaves it to
//! `cargo xtask check`.

mod backups;
mod contract;
mod faults;
mod fixture;
mod monitoring;
mod proxy;
mod records;
mod start;
