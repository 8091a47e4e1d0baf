//! Operations on a whole cluster, as a client of it.
//!
//! Nothing here parses arguments, prints or prompts, so that the command line, the console and background
//! services can share it. A long operation reports to a trait of its module.

pub mod migrate;
pub mod mirror;
pub mod remote;
pub mod restore;

use anyhow::Context;
use ottla_protocol::types::Uuid;

/// Returns a random id that Kafka could have generated. Errors: the operating system has no random source.
pub fn random_uuid() -> anyhow::Result<Uuid> {
    loop {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).context("cannot get random bytes from the operating system")?;
        if let Some(uuid) = Uuid::from_random_bits(u128::from_ne_bytes(bytes)) {
            return Ok(uuid);
        }
    }
}
