//! One operation on many inputs: its division into slices, and the search for an input that ends a worker.
//!
//! A worker that ends may have been filled by another tenant, or by the other inputs of the slice. So its end
//! is a verdict only if it was new and had one input. Otherwise the slice is repeated, one input at a time
//! and starting in a new worker.

use std::collections::VecDeque;
use std::time::Instant;

use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::pool::{Choice, Lease};
use super::refusals::Culprit;
use super::wire::{self, Command, Operation, PREFIX_SIZE, SLICE_SIZE_MAX};
use super::worker::Failure;
use super::{Hash, HashedSource, TIMEOUT, WorkError, Workers};
use crate::schema::Fault;

/// Number of workers that may fail for external reasons on one slice before the operation is given up.
const EXTERNAL_FAILURES_MAX: usize = 3;

/// The outputs of an operation, in the order of its inputs. They are computed when they are taken, a slice at
/// a time, so a caller that stops at an error or at a limit wastes little.
#[must_use]
pub struct Outputs<'a> {
    workers: &'a Workers,
    /// One, or for a comparison two.
    schemas: Vec<&'a HashedSource>,
    /// The encoded [`Command::Run`].
    command: Vec<u8>,
    /// The hash of the operation and its schemas.
    pub(super) operation_hash: Hash,
    inputs: Vec<&'a [u8]>,
    /// The index of the first input without a result.
    next_index: usize,
    /// The inputs below this index are sent one at a time, because a worker ended on their slice.
    suspects_end: usize,
    /// The results that have not been taken.
    results: VecDeque<Result<Bytes, Fault>>,
}

/// The reason why a turn has produced no result.
enum Setback {
    InvalidSchema(Fault),
    /// The worker has failed. The culprit is set only if the worker was new and had one schema or one input,
    /// so that nothing else can be the cause.
    Failed(Failure, Option<Culprit>),
}

impl<'a> Outputs<'a> {
    pub(super) fn new(
        workers: &'a Workers,
        operation: Operation,
        schemas: &[&'a HashedSource],
        inputs: Vec<&'a [u8]>,
    ) -> Self {
        let hashes = schemas.iter().map(|schema| schema.hash).collect();
        let command = wire::to_json(&Command::Run { operation, schemas: hashes });

        Self {
            workers,
            schemas: schemas.to_vec(),
            operation_hash: Sha256::digest(&command).into(),
            command,
            inputs,
            next_index: 0,
            suspects_end: 0,
            results: VecDeque::new(),
        }
    }

    /// Returns the output for the next input. It blocks, and may be called once for each input.
    ///
    /// Errors: [`WorkError::Input`] concerns only this input. After the others, the caller should stop.
    pub fn next_output(&mut self) -> Result<Bytes, WorkError> {
        if self.results.is_empty() {
            let results = self.run_slice()?;
            self.next_index += results.len();
            self.results = results.into();
        }

        let result = self.results.pop_front().expect("a slice has a result");
        result.map_err(WorkError::Input)
    }

    /// Returns the results of the next inputs, and at least one. After a failure of a worker, it tries again
    /// in a new one.
    fn run_slice(&mut self) -> Result<Vec<Result<Bytes, Fault>>, WorkError> {
        let Workers { pool, tenant, deadline, .. } = self.workers;
        let deadline = deadline.unwrap_or_else(|| Instant::now() + TIMEOUT);
        let mut choice = Choice::Prefer(self.schemas[0]);
        let mut external_failures = 0;

        loop {
            // What has exceeded a limit alone in a new worker is refused without a call.
            for schema in &self.schemas {
                if let Some(fault) = pool.refusal_of(Culprit::Schema(schema.hash)) {
                    return Err(WorkError::Schema(fault));
                }
            }
            let slice_end = match self.slice_end() {
                Ok(slice_end) => slice_end,
                Err(refusal) => return Ok(vec![Err(refusal)]),
            };

            if Instant::now() >= deadline {
                if self.next_index > 0 {
                    return Err(
                        pool.give_up(tenant, "the records take too long together, so send fewer at once")
                    );
                }
                // This is not recorded as a problem of the pool: with a timeout of zero, the caller only
                // wants the results that are already known.
                return Err(WorkError::Unavailable(
                    "the schema workers did not finish in time; try again".to_owned(),
                ));
            }

            let Some(lease) = pool.lease(tenant, choice, deadline) else {
                return Err(pool.give_up(tenant, "the schema workers are busy"));
            };

            match self.take_turn(lease, &self.inputs[self.next_index..slice_end]) {
                Ok(results) => return Ok(results),
                Err(Setback::InvalidSchema(fault)) => return Err(WorkError::Schema(fault)),
                // The next iteration finds the refusal.
                Err(Setback::Failed(Failure::Limit(limit), Some(culprit))) => {
                    pool.refuse(tenant, culprit, limit)
                }
                Err(Setback::Failed(Failure::Limit(_), None)) => {
                    // Any input of the slice may be the cause, or an earlier call. So these inputs are
                    // repeated one at a time.
                    self.suspects_end = self.suspects_end.max(slice_end);
                }
                Err(Setback::Failed(Failure::External(reason), _)) => {
                    external_failures += 1;
                    if external_failures == EXTERNAL_FAILURES_MAX {
                        return Err(pool.give_up(tenant, &reason));
                    }
                }
            }

            choice = Choice::New;
        }
    }

    /// Returns the end of the next slice, which has no refused input. Errors: the next input is refused.
    fn slice_end(&self) -> Result<usize, Fault> {
        let pool = &self.workers.pool;
        let has_refusals = pool.with_refusals(|refusals| refusals.has_input_of(self.operation_hash));
        let refusal_of = |input| if has_refusals { pool.refusal_of(self.culprit(input)) } else { None };

        let first = self.inputs[self.next_index];
        if let Some(fault) = refusal_of(first) {
            return Err(fault);
        }

        // A suspect is sent alone, so that a failure identifies it.
        let mut end = self.next_index + 1;
        if self.next_index < self.suspects_end {
            return Ok(end);
        }

        let mut size = PREFIX_SIZE + first.len();
        while let Some(&input) = self.inputs.get(end) {
            size += PREFIX_SIZE + input.len();
            if size > SLICE_SIZE_MAX || refusal_of(input).is_some() {
                break;
            }
            end += 1;
        }
        Ok(end)
    }

    /// Has the leased worker load the schemas, and run the operation on `slice`.
    fn take_turn(&self, mut lease: Lease<'_>, slice: &[&[u8]]) -> Result<Vec<Result<Bytes, Fault>>, Setback> {
        let is_input_alone = lease.has_new_worker() && slice.len() == 1;
        let blame_input = |failure| {
            let culprit = if is_input_alone { Some(self.culprit(slice[0])) } else { None };
            Setback::Failed(failure, culprit)
        };

        for schema in &self.schemas {
            // The second schema of a comparison is never alone. If it were blamed, a tenant could have
            // another tenant's schema refused, by comparing it with one that almost fills a worker.
            let is_schema_alone = lease.has_new_worker();

            match lease.call(|worker| worker.load(schema)) {
                Ok(loaded) => loaded.map_err(Setback::InvalidSchema)?,
                Err(failure) if is_schema_alone => {
                    return Err(Setback::Failed(failure, Some(Culprit::Schema(schema.hash))));
                }
                Err(failure) => return Err(blame_input(failure)),
            }
        }

        lease.call(|worker| worker.call(&self.command, slice)).map_err(blame_input)
    }

    fn culprit(&self, input: &[u8]) -> Culprit {
        Culprit::Input { operation: self.operation_hash, input: Sha256::digest(input).into() }
    }
}
