//! Starts deserializer workers, sends them keys and values, and finds the one that ended a worker.

use crate::json::Document;
use crate::protocol::{self, CPU_MAX, HEAP_BYTES_MAX, Job, Length, STEP_DATA, STEP_SCHEMA};
use crate::schema;
use crate::source::Sources;
use crate::worker::WORKER_ARGUMENT;
use runtime::child::{Child, Exit};
use runtime::{process, timer};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// A request takes no further job at this size.
const REQUEST_BYTES: usize = 256 << 10;
/// A worker is replaced at this resident size, so that its schemas leave room for the next record.
const RETAINED_BYTES_MAX: u64 = 64 << 20;
/// This only ends the wait for a worker that gets no CPU time.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A schema as the parent process keeps it. Only workers parse it.
pub(crate) struct Definition {
    /// Unlike a schema ID, this is unique across contexts.
    number: u64,
    sources: Vec<u8>,
    pub(crate) format: &'static str,
    /// The limit that parsing the schema has reached. It is then not parsed again.
    pub(crate) exceeded: OnceCell<String>,
}

/// A key or value that waits for a worker.
pub(crate) struct Pending<'a> {
    /// The index of its record in the batch.
    pub(crate) record: usize,
    /// 0 for a key, and 1 for a value.
    pub(crate) part: usize,
    pub(crate) schema_id: u32,
    pub(crate) schema: Rc<Definition>,
    pub(crate) payload: &'a [u8],
}

/// A request whose worker has ended. The results of its other jobs are lost.
pub(crate) struct Aborted {
    /// The index of the job that was running.
    pub(crate) job: usize,
    pub(crate) why: String,
}

struct Worker {
    child: Child,
    /// The numbers of the schemas that it has parsed.
    schemas: BTreeSet<u64>,
}

/// Each concurrent caller gets a worker, so that none waits for the records of another.
#[derive(Default)]
pub(crate) struct Pool {
    idle: RefCell<Vec<Worker>>,
    definitions: Cell<u64>,
}

impl Pool {
    pub(crate) fn define(&self, sources: &Sources) -> Result<Definition, String> {
        Ok(Definition {
            number: self.definitions.replace(self.definitions.get() + 1),
            format: schema::format(&sources.kind)?,
            sources: serde_json::to_vec(sources).map_err(|error| error.to_string())?,
            exceeded: OnceCell::new(),
        })
    }

    /// The results of the first of `jobs`, and at least one. Cancelling the call kills its worker.
    pub(crate) async fn decode(
        &self,
        jobs: &[Pending<'_>],
    ) -> Result<Vec<Result<Document, String>>, Aborted> {
        let mut worker = self.take().map_err(|error| Aborted {
            job: 0,
            why: format!("the deserializer process cannot be started: {error}"),
        })?;
        let Some(Ok(response)) = timer::within(TIMEOUT, worker.exchange(jobs)).await else {
            return Err(worker.abort(jobs));
        };
        let mut rest = response.as_slice();
        let results: Vec<_> = std::iter::from_fn(|| protocol::take_result(&mut rest)).collect();
        worker.schemas.extend(jobs[..results.len()].iter().map(|job| job.schema.number));
        worker.child.take_progress();
        let usage = process::usage(worker.child.id());
        if usage.is_some_and(|usage| usage.resident_bytes < RETAINED_BYTES_MAX) {
            self.idle.borrow_mut().push(worker);
        }
        Ok(results)
    }

    fn take(&self) -> io::Result<Worker> {
        while let Some(mut worker) = self.idle.borrow_mut().pop() {
            if worker.child.is_running() {
                return Ok(worker);
            }
        }
        Ok(Worker { child: Child::start(WORKER_ARGUMENT)?, schemas: BTreeSet::new() })
    }
}

impl Worker {
    async fn exchange(&mut self, jobs: &[Pending<'_>]) -> io::Result<Vec<u8>> {
        let (mut request, mut sent) = (Vec::new(), BTreeSet::new());
        for Pending { part, schema, payload, .. } in jobs {
            let is_new = !self.schemas.contains(&schema.number) && sent.insert(schema.number);
            let sources = if is_new { schema.sources.as_slice() } else { &[] };
            Job { part: *part, schema: schema.number, sources, payload }.put(&mut request);
            if request.len() >= REQUEST_BYTES {
                break;
            }
        }
        self.child.send(&request.len().to_ne_bytes()).await?;
        self.child.send(&request).await?;
        let mut length = Length::default();
        self.child.receive(&mut length).await?;
        let mut response = vec![0; usize::from_ne_bytes(length)];
        self.child.receive(&mut response).await?;
        Ok(response)
    }

    fn abort(mut self, jobs: &[Pending<'_>]) -> Aborted {
        let (exit, steps) = (self.child.stop(), self.child.take_progress());
        let is_schema = steps.last() == Some(&STEP_SCHEMA);
        let started = steps.iter().filter(|step| **step == STEP_DATA).count();
        let job = if is_schema { started } else { started.saturating_sub(1) };
        let limit = match exit {
            Exit::CpuLimit => format!("{} ms of CPU time", CPU_MAX[jobs[job].part].as_millis()),
            Exit::MemoryLimit => format!("{} MiB of memory", HEAP_BYTES_MAX >> 20),
            Exit::Other(status) => {
                return Aborted { job, why: format!("the deserializer process failed: {status}") };
            }
        };
        let work = if is_schema { "parsing the schema" } else { "deserializing the data" };
        let why = format!("{work} exceeds the limit of {limit}");
        if is_schema {
            jobs[job].schema.exceeded.get_or_init(|| why.clone());
        }
        Aborted { job, why }
    }
}
