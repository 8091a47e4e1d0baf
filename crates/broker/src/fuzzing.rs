//! Fuzz target for the shards: scripts of requests and events, run on a simulated disk and checked against
//! invariants that hold for any input.
//!
//! ```text
//! script:   item*
//! item:     opcode u8 | size u16 | bytes        opcode: a frame on one of four connections, or an event
//! ```
//! The invariants: nothing panics; every request gets one response, in one complete frame with its
//! correlation id, or its connection is closed; every pending request has a deadline; a stop completes all
//! pending requests.
//!
//! Only built for tests and with the feature `fuzzing`.

pub mod amplification;
mod execution;
mod requests;
mod sasl;

use ottla_protocol::fuzzing::{Random, Target};

use execution::Execution;

/// The targets of this crate.
pub const TARGETS: &[Target] = &[Target { name: "dispatch", run, seed, memory_max }, sasl::TARGET];

/// Returns the memory limit in bytes for a script of `size` bytes. It covers the shards, the simulated disk,
/// and responses that list all state for every name in a request.
fn memory_max(size: usize) -> u64 {
    (8 << 20) + 256 * size as u64
}

/// The kind of a script item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Opcode {
    /// A frame on the connection of this index.
    Frame(u8),
    /// Ends the shards' current round of requests.
    EndRound,
    /// Runs the queued jobs.
    RunJobs,
    /// Advances the clock by the amount in the item's bytes.
    Advance,
    /// Injects the event that the item's bytes encode.
    Event,
}

impl Opcode {
    fn of(byte: u8) -> Self {
        match byte & 15 {
            0..=9 => Self::Frame(byte >> 6),
            10 => Self::EndRound,
            11 | 12 => Self::RunJobs,
            13 => Self::Advance,
            _ => Self::Event,
        }
    }
}

/// Runs a script. Returns `true` if no connection was closed. Panics if an invariant is violated.
fn run(script: &[u8]) -> bool {
    let mut execution = Execution::new();
    let mut rest = script;
    while let Some(([opcode, high, low], after)) = rest.split_first_chunk() {
        let size = usize::from(u16::from_be_bytes([*high, *low])).min(after.len());
        let (bytes, after) = after.split_at(size);

        match Opcode::of(*opcode) {
            Opcode::Frame(connection) => execution.request(connection.into(), bytes),
            Opcode::EndRound => execution.end_round(),
            Opcode::RunJobs => execution.run_jobs(),
            Opcode::Advance => execution.advance(bytes),
            Opcode::Event => execution.event(bytes),
        }
        rest = after;
    }

    execution.finish()
}

/// Generates a script of a few requests, most of which refer to existing state.
fn seed(random: &mut Random) -> Vec<u8> {
    let mut script = Vec::new();
    while script.is_empty() || !random.one_in(5) {
        let transaction = random.one_in(5);
        let frames = if transaction { requests::transaction(random) } else { vec![requests::frame(random)] };

        // The two high bits of a frame's opcode are its connection. The opcodes 10, 11, 13 and 14 are those
        // of `Opcode::of`: end the round, run the jobs, advance the clock, inject an event.
        let connection = [0, 0, 0, 1, 2, 3][random.below(6)];
        for frame in frames {
            push(&mut script, connection << 6, &frame);

            if random.one_in(2) {
                push(&mut script, 10, &[]);
            }

            match random.below(8) {
                0 => push(&mut script, 11, &[]),
                1 => push(&mut script, 13, &[random.bits() as u8]),
                2 => push(&mut script, 14, &[random.bits() as u8, random.bits() as u8]),
                3..=6 if transaction => push(&mut script, 11, &[]),
                _ => {}
            }
        }
    }
    script
}

fn push(script: &mut Vec<u8>, opcode: u8, bytes: &[u8]) {
    let size = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
    script.push(opcode);
    script.extend(size.to_be_bytes());
    script.extend(&bytes[..size.into()]);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Number of scripts that a debug build runs in a few seconds.
    const EXECUTIONS: u64 = 1000;

    #[test]
    fn every_request_gets_one_response_or_closes_its_connection() {
        let mut completed = 0;
        for number in 0..EXECUTIONS {
            let script = seed(&mut Random::new(number / 4));
            let mut random = Random::new(!number);
            let script = if number % 4 == 0 { script } else { random.mutated(script) };
            completed += u64::from(run(&script));
        }
        assert!(completed > EXECUTIONS / 4, "only {completed} scripts kept all connections open");
    }
}
