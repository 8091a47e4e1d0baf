//! Tests of the `ottla` binary on real threads, sockets and files: the behavior that the sans-IO tests cannot
//! observe.

mod command;
mod harness;
mod http_client;

mod admin;
mod admin_changes;
mod admin_nodes;
mod admin_status;
mod command_line;
mod command_line_mistakes;
mod command_line_outages;
mod command_line_profiles;
mod config;
mod config_layers;
mod config_mistakes;
mod connections;
mod cost;
mod doctor;
mod dynamic_listeners;
mod ephemeral;
mod explanations;
mod formation;
mod login;
mod migrate_roll;
mod monitoring;
mod quorum_recovery;
mod quotas;
mod request_limits;
mod restart;
mod sasl;
mod secure_mode;
mod service_manager;
mod shards;
mod share_groups;
mod tls;
