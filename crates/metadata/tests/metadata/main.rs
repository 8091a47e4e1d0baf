//! Tests of the controller and of the image, through the public interface.

mod acls;
mod brokers;
mod comparison;
mod comparison_model;
mod configs;
mod features;
mod images;
mod kafka_decisions;
mod kafka_files;
mod partitions;
mod periodic_tasks;
mod policies;
mod protection;
mod remote_log_metadata;
mod restore;
mod scram;
mod topics;
mod trash;
mod two_copies;
