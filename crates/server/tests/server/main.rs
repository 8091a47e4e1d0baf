//! Tests of the configuration and of embedded brokers, through the public interface.

mod configuration;
mod embedded;
mod ephemeral;
