//! The worker: a child process that parses schemas and decodes data under limits of the kernel.
//!
//! The work of the Avro and Protobuf libraries does not follow the size of their input, so no limit
//! on bytes can bound it. Avro at the nesting limit needs 4 MiB of the main thread's stack.

use crate::protocol::{self, CPU_MAX, HEAP_BYTES_MAX, Job, Length, STEP_DATA, STEP_SCHEMA};
use crate::schema::Schema;
use crate::source::Sources;
use runtime::{clock, confinement, process};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::process::ExitCode;
use std::time::Duration;

/// A program that uses a `Registry` must call `run_worker` if this is its only argument.
pub const WORKER_ARGUMENT: &str = "--deserializer-worker";
/// The worker responds after this time or at this size, even if jobs remain. This bounds the work
/// that is repeated after a later job has reached a limit.
const RESPOND_AFTER: Duration = Duration::from_millis(20);
const RESPOND_AT_BYTES: usize = 1 << 20;

/// No schema is evicted, because the parent replaces a worker that has grown.
type Schemas = BTreeMap<u64, Result<Schema, String>>;

/// Serves the parent process until it closes the connection.
pub fn run_worker() -> ExitCode {
    serve().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn serve() -> io::Result<()> {
    let mut parent = confinement::enter(HEAP_BYTES_MAX)?;
    let (mut schemas, mut length) = (Schemas::new(), Length::default());
    while parent.read_exact(&mut length).is_ok() {
        let mut request = vec![0; usize::from_ne_bytes(length)];
        parent.read_exact(&mut request)?;
        let response = respond(&mut schemas, &request)?;
        parent.write_all(&response.len().to_ne_bytes())?;
        parent.write_all(&response)?;
    }
    Ok(())
}

fn respond(schemas: &mut Schemas, mut request: &[u8]) -> io::Result<Vec<u8>> {
    let (mut response, respond_at) = (Vec::new(), clock::now() + RESPOND_AFTER);
    let mut limited_part = None;
    while let Some(job) = Job::take(&mut request) {
        // Consecutive values share a timer, of which the earlier ones use at most `RESPOND_AFTER`.
        if limited_part.replace(job.part) != Some(job.part) {
            confinement::limit_cpu(CPU_MAX[job.part] + RESPOND_AFTER)?;
        }
        if !job.sources.is_empty() {
            confinement::record_progress(STEP_SCHEMA)?;
            let Sources { kind, text, references } = serde_json::from_slice(job.sources)?;
            schemas.insert(job.schema, Schema::parse(&kind, &text, &references));
        }
        confinement::record_progress(STEP_DATA)?;
        let schema = schemas[&job.schema].as_ref().map_err(String::clone);
        protocol::put_result(&mut response, &schema.and_then(|schema| schema.decode(job.payload)));
        if response.len() >= RESPOND_AT_BYTES || clock::now() >= respond_at {
            break;
        }
    }
    confinement::limit_cpu(Duration::ZERO)?;
    // The parent reads the resident size, which must not include what a large job has freed.
    if clock::now() >= respond_at + RESPOND_AFTER {
        process::trim_heap();
    }
    Ok(response)
}
